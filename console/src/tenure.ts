/** Since when a lock's holder is the first in its queue. No key records that, so it is derived from the queue's history. */
import { isRefusal, range } from "./api";
import type { Bytes } from "./bytes";
import { keyChange, list } from "./history";

export interface Tenure {
  /** In Unix time. */
  timeMs: number;
  /** If false, the handover was compacted, and `timeMs` is when the holder joined the queue. */
  isExact: boolean;
}

/** The search gives up after this many requests, each for `REQUEST_CHANGES` changes. */
const REQUESTS_MAX = 5;
const REQUEST_CHANGES = 100;

/** Whether `revision` is not compacted. A list of changes cannot tell, because retention leaves out queues. */
const isReadable = (key: Bytes, revision: number): Promise<boolean> =>
  range({ key, revision }).then(
    () => true,
    (error) => (isRefusal(error) ? false : Promise.reject(error)),
  );

/**
 * When the key that revision `created` added to the queue `name` became its first: at the last deletion of an older
 * key, or else at its creation. Undefined if the history does not tell.
 */
export async function readTenure(name: Bytes, created: number): Promise<Tenure | undefined> {
  const scope = { key: `${name}/` as Bytes, end: `${name}0` as Bytes };
  let [revision, index] = [0, 0];
  for (let sent = 0, hasMore = true; hasMore && sent < REQUESTS_MAX; sent += 1) {
    const page = await list(scope, REQUEST_CHANGES, revision, index);
    for (const change of page.changes ?? []) {
      [revision, index] = [Number(change.revision), change.index ?? 0];
      const { kind, before } = keyChange(change.event ?? {});
      const isHandover = kind === "deleted" && before && before.createRevision < created;
      if (isHandover || revision <= created) {
        const timeMs = Number(change.time_unix_ms ?? 0);
        const isExact = isHandover || (await isReadable(scope.key, created));
        return timeMs > 0 && revision >= created ? { timeMs, isExact } : undefined;
      }
    }
    hasMore = page.more ?? false;
  }
  return undefined;
}

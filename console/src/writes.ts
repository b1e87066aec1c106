/** The writes of one key. Each is conditional on the version that the user has seen, so no concurrent change is lost. */
import { Failure } from "./action";
import { change, isRefusal, type Pair } from "./api";
import type { Bytes } from "./bytes";
import { count } from "./format";

/** The refusal of a write, because the key is no longer as the user has seen it. */
export class Outdated extends Failure {
  /** `theirs` is the key as it is now; undefined if it does not exist. */
  constructor(
    readonly theirs: Pair | undefined,
    text: string,
  ) {
    super("refused", text);
  }
}

/** The last write that has or may have taken effect. If its value turns up, no other client is to blame. */
let last: { key: Bytes; value: Bytes | undefined } | undefined;

function causeOf(key: Bytes, base: Pair | undefined, theirs: Pair | undefined): string {
  if (last?.key === key && last.value === theirs?.value) {
    return "Your earlier write has taken effect meanwhile.";
  }
  if (theirs === undefined) {
    return "The key was deleted meanwhile.";
  }
  const when = `at revision ${count(theirs.modRevision)}`;
  return base ? `Another client has changed the key, ${when}.` : `The key already exists, ${when}.`;
}

/**
 * Replaces `base` by `value`. An undefined `base` creates the key, and an undefined `value` deletes it. Returns
 * `done`, or says that there was nothing left to do, as after an attempt whose response was lost.
 */
export async function write(
  key: Bytes,
  base: Pair | undefined,
  value: Bytes | undefined,
  done: string,
): Promise<string> {
  const request = { key, value, seen: base?.modRevision ?? 0, keepsLease: Boolean(base?.lease) };
  const conflict = await change(request).catch((error) => {
    last = isRefusal(error) ? last : { key, value };
    throw error;
  });
  if (conflict === undefined) {
    last = { key, value };
    return done;
  }
  const { theirs } = conflict;
  // A key that another client has created with a lease is not the lasting one that the user wants.
  if (theirs?.value === value && (!theirs?.lease || theirs.lease === base?.lease)) {
    return theirs
      ? `The key already has this value, since revision ${count(theirs.modRevision)}.`
      : "The key is already deleted.";
  }
  const nothing = value === undefined ? "Nothing was deleted." : "Nothing was saved.";
  throw new Outdated(theirs, `${causeOf(key, base, theirs)} ${nothing}`);
}

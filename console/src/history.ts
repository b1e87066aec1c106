/** The history of a key or a range of keys: pages of revisions, with their times, authors and messages. */
import { type Pair, pair, post, type RawPair } from "./api";
import { type Bytes, readableText, toBase64 } from "./bytes";
import { Loader } from "./loader";

/** One key, or the keys from `key` to before `end`. */
export interface Scope {
  key: Bytes;
  end?: Bytes;
}

export const rawScope = ({ key, end }: Scope): object => ({
  key: toBase64(key),
  range_end: end === undefined ? undefined : toBase64(end),
});

export interface RawEvent {
  type?: "PUT" | "DELETE";
  kv?: RawPair;
  prev_kv?: RawPair;
}

/** A change of one key. */
export interface KeyChange {
  key: Bytes;
  kind: "created" | "changed" | "deleted";
  /** Undefined if the key was created, or if its previous value was compacted. */
  before: Pair | undefined;
  /** Undefined if the key was deleted. */
  after: Pair | undefined;
}

export function keyChange(raw: RawEvent): KeyChange {
  const after = pair(raw.kv ?? {});
  const before = raw.prev_kv && pair(raw.prev_kv);
  if (raw.type === "DELETE") {
    return { key: after.key, kind: "deleted", before, after: undefined };
  }
  return { key: after.key, kind: !before && after.version === 1 ? "created" : "changed", before, after };
}

interface RawChange {
  revision?: string;
  index?: number;
  time_unix_ms?: string;
  user?: string;
  lease_expired?: boolean;
  event?: RawEvent;
}

interface RawList {
  changes?: RawChange[];
  more?: boolean;
  compact_revision?: string;
  messages?: { revision?: string; text?: string }[];
}

/** The changes that one revision made within a scope. */
export interface Revision {
  number: number;
  /** In Unix time; undefined if the revision was written before times were recorded. */
  timeMs: number | undefined;
  /** "by USER", "anonymous" or "lease expired"; empty if the time is unknown. */
  author: string;
  /** Why it was written, with control characters escaped; empty if its author did not say. */
  message: string;
  /** The last one first. */
  changes: KeyChange[];
  /** If `changes` may be incomplete, the index below which the revision's other changes are. */
  cutAt: number | undefined;
}

function authorOf(raw: RawChange): string {
  if (raw.lease_expired) {
    return "lease expired";
  }
  return raw.user ? `by ${readableText(raw.user)}` : "anonymous";
}

function grouped({ changes = [], more, messages = [] }: RawList): Revision[] {
  const revisions: Revision[] = [];
  for (const raw of changes) {
    const number = Number(raw.revision);
    let last = revisions.at(-1);
    if (last?.number !== number) {
      const timeMs = Number(raw.time_unix_ms ?? 0) || undefined;
      const author = timeMs ? authorOf(raw) : "";
      const message = readableText(messages.find((it) => it.revision === raw.revision)?.text ?? "");
      last = { number, timeMs, author, message, changes: [], cutAt: undefined };
      revisions.push(last);
    }
    last.changes.push(keyChange(raw.event ?? {}));
    if (more && raw === changes.at(-1)) {
      // No change comes before index 0.
      last.cutAt = raw.index || undefined;
    }
  }
  return revisions;
}

/** The number of revisions per page, unless that takes more than `PAGE_REQUESTS` round trips. */
const PAGE_REVISIONS = 10;
const PAGE_REQUESTS = 4;
/** The number of changes per request for a range. The rest of a larger revision is loaded on demand. */
const REQUEST_CHANGES = 100;

/** Lists the changes before `index` of `revision`. Revision 0 means the newest ones. */
export function list(scope: Scope, limit: number, revision = 0, index = 0): Promise<RawList> {
  const before = { before_revision: String(revision), before_index: index };
  return post("v3/history/list-with-messages", { ...rawScope(scope), limit, ...before });
}

export interface Page {
  /** The newest first. */
  revisions: Revision[];
  hasOlder: boolean;
  /** Up to this revision, changes may be missing; 0 if none are. */
  compactRevision: number;
}

/** Reads the revisions before `before`, or the newest ones if that is 0. */
export async function readPage(scope: Scope, before: number): Promise<Page> {
  const isKey = scope.end === undefined;
  const revisions: Revision[] = [];
  let raw: RawList = { more: true };
  for (let sent = 0; raw.more && revisions.length < PAGE_REVISIONS && sent < PAGE_REQUESTS; sent += 1) {
    const limit = isKey ? PAGE_REVISIONS : REQUEST_CHANGES;
    raw = await list(scope, limit, revisions.at(-1)?.number ?? before);
    const found = grouped(raw);
    const last = found.at(-1);
    if (last && isKey) {
      // A revision changes a key at most once.
      last.cutAt = undefined;
    } else if (last?.cutAt !== undefined && found.length > 1) {
      // Read it again, as the first revision of the next response, which may have room for all of it.
      found.pop();
    }
    revisions.push(...found);
  }
  return {
    revisions: revisions.slice(0, PAGE_REVISIONS),
    hasOlder: Boolean(raw.more) || revisions.length > PAGE_REVISIONS,
    compactRevision: Number(raw.compact_revision ?? 0),
  };
}

/** `revision` with some more of its changes. */
export async function extended(scope: Scope, revision: Revision): Promise<Revision> {
  const [found] = grouped(await list(scope, REQUEST_CHANGES, revision.number, revision.cutAt));
  const rest = found?.number === revision.number ? found : undefined;
  return { ...revision, changes: [...revision.changes, ...(rest?.changes ?? [])], cutAt: rest?.cutAt };
}

/** The revision to restore in order to get `scope` as it was at `revision`; undefined if that is compacted. */
export function rollbackTarget(scope: Scope, revision: number, compactRevision: number): number | undefined {
  if (revision >= compactRevision) {
    return revision;
  }
  // A compaction keeps the value that a key had at its revision. Of a range, deleted keys would be missing.
  return scope.end === undefined ? compactRevision : undefined;
}

/** A page of a history, and its place in it. */
export interface Position {
  page: Page;
  /** For this page and each newer one but the first, the revision before which it begins. */
  starts: number[];
  /** The last change of the scope, whichever page is shown. */
  newest: Revision | undefined;
}

/** One page of a history at a time. */
export class History {
  readonly loader: Loader<Position> = new Loader(() =>
    this.load(this.wanted, this.loader.state.peek().value),
  );
  /** The starts of the page that the user has asked for. */
  private wanted: number[] = [];

  constructor(readonly scope: Scope) {}

  older(): Promise<void> {
    const { page, starts = [] } = this.loader.state.peek().value ?? {};
    const last = page?.revisions.at(-1);
    this.wanted = last && page?.hasOlder ? [...starts, last.number] : starts;
    return this.loader.restart();
  }

  newer(): Promise<void> {
    this.wanted = this.loader.state.peek().value?.starts.slice(0, -1) ?? [];
    return this.loader.restart();
  }

  private async load(starts: number[], known: Position | undefined): Promise<Position> {
    // Most revisions of a store change other keys, and one change is much less to send than a page.
    const raw = known || starts.length > 0 ? await list(this.scope, 1) : {};
    const [newest] = grouped(raw);
    const isCompacted = Number(raw.compact_revision ?? 0) !== known?.page.compactRevision;
    if (known?.starts === starts && newest?.number === known.newest?.number && !isCompacted) {
      return known;
    }
    const page = await readPage(this.scope, starts.at(-1) ?? 0);
    return { page, starts, newest: starts.length === 0 ? page.revisions[0] : newest };
  }
}

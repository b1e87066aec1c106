/** Rollbacks: a dry run first, and then exactly its changes, or none. */
import { ApiError, changes, messageOf, post } from "./api";
import { type Bytes, fromBase64, prefixEnd } from "./bytes";
import { type KeyChange, keyChange, type RawEvent, rawScope, type Scope } from "./history";

/** The number of changed keys, and of leased ones, that are decoded and shown. The others are only counted. */
export const KEYS_SHOWN_MAX = 100;

/** Longer than for other calls, because a dry run may return 32 MiB. */
const TIMEOUT_MS = 60_000;

/** The state to restore. */
export type Target = { revision: number } | { timeMs: number };

/** The result of a dry run. */
export interface Plan {
  revision: number;
  /** The revision of the store during the dry run. */
  seenRevision: number;
  count: number;
  counts: Record<KeyChange["kind"], number>;
  /** The first changes in key order. */
  changes: KeyChange[];
  leasedCount: number;
  /** The first of the keys that differ, but are left alone because of a lease. */
  leasedKeys: Bytes[];
  /** The changed keys that a prefix without a slash matches outside its folder, such as `/app2/x` for `/app`. */
  siblings: Bytes[];
}

interface RawRollback {
  header?: { revision?: string };
  changed?: string;
  leased_keys?: string[];
  changes?: RawEvent[];
}

/**
 * The last millisecond of the second that a `datetime-local` field names. Histories show whole seconds, so the time
 * that is shown for a change includes that change.
 */
export const endOfSecond = (field: string): number => new Date(field).setMilliseconds(999);

async function revisionOf(scope: Scope, target: Target): Promise<number> {
  if ("revision" in target) {
    return target.revision;
  }
  const request = { ...rawScope(scope), time_unix_ms: String(target.timeMs) };
  return Number((await post<{ revision?: string }>("v3/retention/revision-at", request)).revision ?? 0);
}

function kindOf(event: RawEvent): KeyChange["kind"] {
  if (event.type === "DELETE") {
    return "deleted";
  }
  return event.prev_kv ? "changed" : "created";
}

function siblingsOf({ key: prefix, end }: Scope, events: RawEvent[]): Bytes[] {
  // As in quoratectl, any punctuation at the end counts as a separator.
  if (end !== prefixEnd(prefix) || /[!-/:-@[-`{-~]$/.test(prefix)) {
    return [];
  }
  const keys = events.map((event) => fromBase64(event.kv?.key ?? ""));
  return keys.filter((key) => key !== prefix && !key.startsWith(`${prefix}/`));
}

export async function dryRun(scope: Scope, target: Target): Promise<Plan> {
  const revision = await revisionOf(scope, target);
  const request = { ...rawScope(scope), revision: String(revision), dry_run: true };
  const raw = await post<RawRollback>("v3/history/rollback", request, TIMEOUT_MS);
  const { changes: events = [], leased_keys: leased = [] } = raw;
  const counts = { changed: 0, created: 0, deleted: 0 };
  for (const event of events) {
    counts[kindOf(event)] += 1;
  }
  return {
    revision,
    seenRevision: Number(raw.header?.revision),
    count: events.length,
    counts,
    changes: events.slice(0, KEYS_SHOWN_MAX).map((event) => ({ ...keyChange(event), kind: kindOf(event) })),
    leasedCount: leased.length,
    leasedKeys: leased.slice(0, KEYS_SHOWN_MAX).map(fromBase64),
    siblings: siblingsOf(scope, events),
  };
}

/** Applies `plan`, unless a key of `scope` has changed since. Returns the new revision and its number of keys. */
export async function apply(scope: Scope, plan: Plan): Promise<{ revision: number; count: number }> {
  const revisions = { revision: String(plan.revision), seen_revision: String(plan.seenRevision) };
  const raw = await post<RawRollback>(
    "v3/history/rollback",
    { ...rawScope(scope), ...revisions },
    TIMEOUT_MS,
  );
  changes.value += 1;
  return { revision: Number(raw.header?.revision), count: Number(raw.changed ?? 0) };
}

export interface Failure {
  text: string;
  /** Whether another dry run may help. */
  mayRetry: boolean;
}

/** The server's refusals. They are recognised by their texts, because most of them share a status. */
const REFUSALS: (Failure & { pattern: RegExp })[] = [
  {
    pattern: /changed in the meantime/,
    text: "Another client has changed a key since this review. Nothing was rolled back.",
    mayRetry: true,
  },
  {
    pattern: /rollback is too large/,
    text: "The rollback is too large for one revision. Nothing was rolled back. Choose a narrower prefix.",
    mayRetry: false,
  },
  {
    pattern: /revision at that time is unknown/,
    text: "The state at that time is unknown: it was compacted, or written before times were recorded.",
    mayRetry: false,
  },
  {
    pattern: /revision has been compacted/,
    text: "That revision was compacted, so its values are gone. Choose a later one.",
    mayRetry: false,
  },
  {
    pattern: /was purged/,
    text: "The history of a key was purged. quoratectl rollback --skip-purged restores the other keys.",
    mayRetry: false,
  },
  {
    pattern: /permission denied/,
    text: "Permission denied: you need to be allowed to read all of these keys, and to write each one that changes.",
    mayRetry: false,
  },
];

/** Explains an error of `dryRun` or, if `wasApplying`, of `apply`. */
export function failure(error: unknown, wasApplying: boolean): Failure {
  const message = messageOf(error);
  const known = REFUSALS.find(({ pattern }) => pattern.test(message));
  if (known) {
    return { text: known.text, mayRetry: known.mayRetry };
  }
  const isRefused = error instanceof ApiError && error.status < 500 && error.status !== 408;
  if (wasApplying && !isRefused) {
    return { text: `The rollback may or may not have been applied: ${message}`, mayRetry: true };
  }
  return { text: `Nothing was rolled back: ${message}`, mayRetry: true };
}

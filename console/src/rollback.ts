/** Rollbacks: a dry run first, and then exactly its changes, or none. */
import { Failure } from "./action";
import { ApiError, changes, isRefusal, messageOf, post } from "./api";
import { type Bytes, fromBase64, prefixEnd } from "./bytes";
import { sentence } from "./format";
import { type KeyChange, keyChange, type RawEvent, rawScope, type Scope } from "./history";
import { isSkippedReport } from "./rollout";

/** The number of leased keys that are decoded and shown. The others are only counted. */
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
  /** In key order. */
  changes: KeyChange[];
  leasedCount: number;
  /** The first of the keys that differ, but are left alone because of a lease. */
  leasedKeys: Bytes[];
  /** The changed keys that a prefix without a slash matches outside its folder, such as `/app2/x` for `/app`. */
  siblings: Bytes[];
  /** The number of reports that differ, but are left alone. */
  reportCount: number;
  /** All changes, if there are such reports. The member cannot leave them out, so the page then writes the others. */
  events: RawEvent[] | undefined;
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
  const isWanted = (key = "") => !isSkippedReport(scope.key, fromBase64(key));
  const events = raw.changes?.filter((event) => isWanted(event.kv?.key)) ?? [];
  const leased = raw.leased_keys?.filter(isWanted) ?? [];
  const reportCount = (raw.changes?.length ?? 0) - events.length;
  const counts = { changed: 0, created: 0, deleted: 0 };
  for (const event of events) {
    counts[kindOf(event)] += 1;
  }
  return {
    revision,
    seenRevision: Number(raw.header?.revision),
    count: events.length,
    counts,
    changes: events.map((event) => ({ ...keyChange(event), kind: kindOf(event) })),
    leasedCount: leased.length,
    leasedKeys: leased.slice(0, KEYS_SHOWN_MAX).map(fromBase64),
    siblings: siblingsOf(scope, events),
    reportCount,
    events: reportCount > 0 ? events : undefined,
  };
}

/** Writes the changes of a dry run in one revision, unless one of their keys has changed since. */
async function write(events: RawEvent[]): Promise<{ revision: number; count: number }> {
  const keys = events.map(({ type, kv, prev_kv }) => ({
    key: kv?.key,
    ...(type === "DELETE" ? { delete: true } : { value: kv?.value }),
    mod_revision: prev_kv?.mod_revision,
  }));
  const raw = await post<RawRollback & { succeeded?: boolean }>("v3/bulk/import", { keys }, TIMEOUT_MS);
  if (!raw.succeeded) {
    throw new ApiError(409, "a key has changed in the meantime");
  }
  changes.value += 1;
  return { revision: Number(raw.header?.revision), count: events.length };
}

/** Applies `plan`, unless a key of `scope` has changed since. Returns the new revision and its number of keys. */
export async function apply(scope: Scope, plan: Plan): Promise<{ revision: number; count: number }> {
  if (plan.events) {
    return write(plan.events);
  }
  const revisions = { revision: String(plan.revision), seen_revision: String(plan.seenRevision) };
  const raw = await post<RawRollback>(
    "v3/history/rollback",
    { ...rawScope(scope), ...revisions },
    TIMEOUT_MS,
  );
  changes.value += 1;
  return { revision: Number(raw.header?.revision), count: Number(raw.changed ?? 0) };
}

/**
 * Whether `apply` has failed with `error` only because its work is done. Request ids do not apply to rollbacks, so one
 * that the browser has sent twice conflicts with itself.
 */
export async function isAlreadyDone(scope: Scope, { revision }: Plan, error: unknown): Promise<boolean> {
  return error instanceof ApiError && error.status === 409 && (await dryRun(scope, { revision })).count === 0;
}

/** The server's refusals. They are recognised by their texts, because most of them share a status. */
const REFUSALS: { pattern: RegExp; text: string }[] = [
  {
    pattern: /changed in the meantime/,
    text: "Another client has changed a key since this review. Nothing was rolled back.",
  },
  {
    pattern: /(rollback|import) is too large/,
    text: "The rollback is too large for one revision. Nothing was rolled back. Choose a narrower prefix.",
  },
  {
    pattern: /revision at that time is unknown/,
    text: "The state at that time is unknown: it was compacted, or written before times were recorded.",
  },
  {
    pattern: /revision has been compacted/,
    text: "That revision was compacted, so its values are gone. Choose a later one.",
  },
  {
    pattern: /was purged/,
    text: "The history of a key was purged. quoratectl rollback --skip-purged restores the other keys.",
  },
  {
    pattern: /permission denied/,
    text: "Permission denied: you need to be allowed to read all of these keys, and to write each one that changes.",
  },
];

/** Explains an error of `dryRun` or, if `wasApplying`, of `apply`. */
export function failure(error: unknown, wasApplying: boolean): Failure {
  const message = messageOf(error);
  const known = REFUSALS.find(({ pattern }) => pattern.test(message));
  if (wasApplying && !isRefusal(error)) {
    return new Failure("unknown", `The rollback may or may not have been applied. ${sentence(message)}`);
  }
  return new Failure("refused", known?.text ?? `Nothing was rolled back. ${sentence(message)}`);
}

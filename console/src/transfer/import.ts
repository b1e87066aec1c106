/** Imports: the difference between a file and the store, and the transactions that apply it. */
import type { Grant } from "../access";
import { changes, isRefusal, messageOf, pair, post, type RawPair } from "../api";
import { abbreviated, type Bytes, EMPTY, toBase64 } from "../bytes";
import { plural } from "../format";
import { isBefore } from "../tree";
import { brokenJson } from "../values";

/** The limits of a transaction, as in `quoratectl import`. They are below the defaults of the server. */
const TXN_KEYS_MAX = 100;
const TXN_BYTES_MAX = 1 << 20;

/** The limit of `bulk/import`, and what it counts for each key. */
const BULK_BYTES_MAX = 32 << 20;
const BULK_KEY_BYTES = 256;

/** A small file may replace large values, so their memory needs a bound of its own. */
const OLD_BYTES_MAX = 64 << 20;

const TIMEOUT_MS = 60_000;

export interface Put {
  key: Bytes;
  value: Bytes;
  /** The modification revision during the comparison, 0 if the key did not exist. */
  seen: number;
  /** The old value, for the review. It is missing once the old values exceed `OLD_BYTES_MAX`. */
  old?: Bytes | undefined;
  /** Whether the old value is JSON, and this one is not. */
  breaksJson?: boolean;
}

export interface Plan {
  /** The new and the changed keys, in key order. */
  puts: Put[];
  created: number;
  unchanged: number;
  /** Whether the keys are written with `bulk/import` instead of transactions. */
  isBulk?: boolean;
  /** The unchanged keys, which must stay so until the first write. */
  kept?: Put[];
  /** Whether that write uses `bulk/guarded-import`, because a transaction has too few conditions. */
  isGuarded?: boolean;
}

/** Splits `puts` into requests. A put that exceeds the size limit gets one of its own. */
function* batches(puts: Put[], isBulk = false): Generator<Put[]> {
  const [keysMax, bytesMax] = isBulk ? [Infinity, BULK_BYTES_MAX] : [TXN_KEYS_MAX, TXN_BYTES_MAX];
  let [batch, bytes] = [[] as Put[], 0];
  for (const put of puts) {
    const size = put.key.length + put.value.length + (isBulk ? BULK_KEY_BYTES : put.key.length);
    if (batch.length === keysMax || (batch.length > 0 && bytes + size > bytesMax)) {
      yield batch;
      [batch, bytes] = [[], 0];
    }
    batch.push(put);
    bytes += size;
  }
  if (batch.length > 0) {
    yield batch;
  }
}

/** The number of revisions that an import takes. */
export const revisionCount = ({ puts, isBulk }: Plan): number => [...batches(puts, isBulk)].length;

/** Refuses keys that the member would refuse, so that an import does not stop halfway for want of a permission. */
function checkAccess(puts: Put[], grants: Grant[], access: "READ" | "WRITE"): void {
  const usable = grants.filter(({ type }) => type.includes(access));
  const denied = puts.filter(({ key }) => !usable.some((it) => it.start <= key && isBefore(key, it.end)));
  if (denied[0]) {
    const keys = `${plural(denied.length, "key")} of this file, such as ${abbreviated(denied[0].key)}`;
    throw new Error(`Permission denied: you may not ${access.toLowerCase()} ${keys}.`);
  }
}

/** Compares `entries` with the store. The reads are linearizable, or a stale key could be skipped as unchanged. */
export async function compare(
  entries: Map<Bytes, Bytes>,
  grants: Grant[],
  progress: (keys: number) => void,
  stop: AbortSignal,
): Promise<Plan> {
  const wanted = Array.from(entries, ([key, value]) => ({ key, value, seen: 0 }));
  wanted.sort((one, other) => (one.key < other.key ? -1 : 1));
  checkAccess(wanted, grants, "READ");
  const plan: Plan = { puts: [], created: 0, unchanged: 0 };
  const kept: Put[] = [];
  let oldBytes = 0;
  for (const batch of batches(wanted)) {
    type Raw = { responses?: { response_range?: { kvs?: RawPair[] } }[] };
    const success = batch.map(({ key }) => ({ request_range: { key: toBase64(key) } }));
    const { responses = [] } = await post<Raw>("v3/kv/txn", { success }, TIMEOUT_MS);
    stop.throwIfAborted();
    for (const [at, put] of batch.entries()) {
      const old = responses[at]?.response_range?.kvs?.map(pair)[0];
      if (old?.lease) {
        const reason = "has a lease, so its value would vanish. Delete the key first";
        throw new Error(`The key ${abbreviated(put.key)} ${reason}, or use quoratectl import --keep-leases.`);
      }
      if (old?.value === put.value) {
        plan.unchanged += 1;
        kept.push({ key: put.key, value: EMPTY, seen: old.modRevision });
      } else {
        plan.created += old ? 0 : 1;
        const breaksJson = brokenJson(old?.value ?? EMPTY, put.value) !== undefined;
        oldBytes += old?.value.length ?? 0;
        const oldValue = oldBytes > OLD_BYTES_MAX ? undefined : old?.value;
        plan.puts.push({ ...put, seen: old?.modRevision ?? 0, old: oldValue, breaksJson });
      }
    }
    progress(plan.unchanged + plan.puts.length);
  }
  checkAccess(plan.puts, grants, "WRITE");
  const isBulk = revisionCount(plan) > 1;
  const isGuarded = kept.length > 0 && [...batches([...plan.puts, ...kept])].length > 1;
  return { ...plan, kept, isBulk, isGuarded };
}

/** How far an import got. The puts of the plan are first those that are written, then the uncertain ones. */
export interface Outcome {
  written: number;
  /** The size of the last transaction, if it is unknown whether that was applied. */
  uncertain: number;
  /** Why the import ended early. */
  reason?: string;
}

/** Writes `batch` unless one of its keys, or of as many `kept` ones as fit, has changed. */
async function write(batch: Put[], kept: Put[], { isBulk, isGuarded }: Plan): Promise<boolean> {
  const [compared = []] = batches([...batch, ...kept], isBulk || isGuarded);
  if (isBulk || isGuarded) {
    const keys = batch.map(({ key, value, seen }) => ({
      key: toBase64(key),
      value: toBase64(value),
      mod_revision: String(seen),
    }));
    const guard = ({ key, seen }: Put) => ({ key: toBase64(key), revision: String(seen), count: "1" });
    const guards = isGuarded ? compared.slice(batch.length).map(guard) : undefined;
    const path = isGuarded ? "v3/bulk/guarded-import" : "v3/bulk/import";
    return (await post<{ succeeded?: boolean }>(path, { keys, guards }, TIMEOUT_MS)).succeeded ?? false;
  }
  const request = {
    compare: compared.map(({ key, seen }) => ({
      key: toBase64(key),
      target: "MOD",
      result: "EQUAL",
      mod_revision: String(seen),
    })),
    success: batch.map(({ key, value, seen }) => ({
      request_put: { key: toBase64(key), value: toBase64(value), ignore_lease: seen > 0 },
    })),
  };
  return (await post<{ succeeded?: boolean }>("v3/kv/txn", request, TIMEOUT_MS)).succeeded ?? false;
}

/** Applies `plan` one transaction at a time, until one fails or `stop` is aborted. */
export async function apply(
  plan: Plan,
  progress: (keys: number) => void,
  stop: AbortSignal,
): Promise<Outcome> {
  let written = 0;
  try {
    for (const batch of batches(plan.puts, plan.isBulk)) {
      if (stop.aborted) {
        return { written, uncertain: 0, reason: "it was stopped" };
      }
      try {
        if (!(await write(batch, written === 0 ? (plan.kept ?? []) : [], plan))) {
          return { written, uncertain: 0, reason: "another client has changed a key since the review" };
        }
      } catch (error) {
        return { written, uncertain: isRefusal(error) ? 0 : batch.length, reason: messageOf(error) };
      }
      written += batch.length;
      progress(written);
    }
    return { written, uncertain: 0 };
  } finally {
    changes.value += 1;
  }
}

/** Says which keys of an import that ended early were written, and which were not. */
export function report({ puts }: Plan, { written, uncertain }: Outcome): string[] {
  const line = (label: string, part: Put[]): string[] => {
    const [first, last] = [part[0], part.at(-1)].map((put) => put && abbreviated(put.key));
    const names = part.length === 1 ? first : `from ${first} to ${last}`;
    return part.length === 0 ? [] : [`${label}: ${plural(part.length, "key")}, ${names}`];
  };
  return [
    ...(written + uncertain === 0 ? ["Nothing was written."] : line("Written", puts.slice(0, written))),
    ...line("Either all written or none", puts.slice(written, written + uncertain)),
    ...line("Not written", puts.slice(written + uncertain)),
  ];
}

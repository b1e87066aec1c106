/** Leases and locks, and how to end them. The member decides who holds a lock. */
import { Failure } from "./action";
import { get, messageOf, pair, post, type RawPair, ranges } from "./api";
import { type Bytes, EMPTY, fromBase64 } from "./bytes";
import { plural, sentence } from "./format";

interface RawLease {
  id: string;
  ttl_seconds: number;
  remaining_ms: number;
  keys: string[];
  key_count: number;
}

/** Whether the first of a queue holds the lock; see `Standing` in `crates/locks`. */
export type Standing = "held" | "handover" | "blocked" | "unknown";

interface RawLock {
  name: string;
  state: Standing;
  blocked_by: string | null;
  queue: { key: string; lease_id: string; create_revision: number }[];
}

interface Listed {
  lease_count: number;
  leases: RawLease[];
  locks: RawLock[];
  is_complete: boolean;
}

export interface Lease {
  id: string;
  ttlSeconds: number;
  remainingSeconds: number;
  keys: Bytes[];
  keyCount: number;
}

export interface Claim {
  key: Bytes;
  leaseId: string;
  createRevision: number;
  /** The value that the client wrote, for example its name; empty for most locks. */
  value: Bytes;
}

export interface Lock {
  name: Bytes;
  state: Standing;
  blockedBy: Bytes | undefined;
  queue: Claim[];
}

export interface Coordination {
  leaseCount: number;
  /** The first ones, by id. */
  leases: Lease[];
  locks: Lock[];
  isComplete: boolean;
}

/** The maximum number of locks whose values are read, and of entries in the queue of each. */
const LOCKS_READ_MAX = 50;
const QUEUE_READ_MAX = 20;

async function locks(found: RawLock[]): Promise<Lock[]> {
  const read = found.slice(0, LOCKS_READ_MAX).flatMap((lock) => lock.queue.slice(0, QUEUE_READ_MAX));
  const pairs = await ranges(read.map(({ key }) => ({ key: fromBase64(key) })));
  const values = new Map(pairs.flatMap((it) => it.pairs).map(({ key, value }) => [key, value]));
  return found.map(({ name, state, blocked_by, queue }) => ({
    name: fromBase64(name),
    state,
    blockedBy: blocked_by === null ? undefined : fromBase64(blocked_by),
    queue: queue.map((claim) => {
      const key = fromBase64(claim.key);
      return {
        key,
        leaseId: claim.lease_id,
        createRevision: claim.create_revision,
        value: values.get(key) ?? EMPTY,
      };
    }),
  }));
}

export async function readCoordination(): Promise<Coordination> {
  const found = await get<Listed>("leases");
  return {
    leaseCount: found.lease_count,
    leases: found.leases.map((lease) => ({
      id: lease.id,
      ttlSeconds: lease.ttl_seconds,
      remainingSeconds: lease.remaining_ms / 1000,
      keys: lease.keys.map(fromBase64),
      keyCount: lease.key_count,
    })),
    locks: await locks(found.locks),
    isComplete: found.is_complete,
  };
}

const decimalId = (id: string): string => BigInt.asIntN(64, BigInt(`0x${id}`)).toString();

/** The part of a key that the member's list keeps even if it shortens the key. */
const startOf = (key: Bytes): string => key.slice(0, 240);

const timeToLive = (id: string) =>
  post<{ grantedTTL?: string; keys?: string[] }>("v3/lease/timetolive", { ID: decimalId(id), keys: true });

/**
 * Revokes the lease `id`, unless `objection` returns how it differs from what the user has seen. etcd's API has no
 * conditional revocation, so that check comes just before, with a linearizable read.
 */
async function revokeUnless(id: string, objection: () => Promise<string | undefined>): Promise<void> {
  const reason = await objection().catch((error) => `Refused: ${sentence(messageOf(error))}`);
  if (reason !== undefined) {
    throw new Failure("refused", `${reason} Nothing was changed.`);
  }
  await post("v3/lease/revoke", { ID: decimalId(id) });
}

/** How the `keys` that `lease` has now, in base64, differ from those that were shown. */
function changeOfKeys(lease: Lease, keys: string[]): string | undefined {
  const starts = new Set(keys.map((key) => startOf(fromBase64(key))));
  const isSame = keys.length === lease.keyCount && lease.keys.every((key) => starts.has(startOf(key)));
  return isSame
    ? undefined
    : `The keys of lease ${lease.id} have changed: it has ${plural(keys.length, "key")}.`;
}

/** Revokes the lease of `holder`, if that still has its place in the queue, and the keys of `shown`. */
export const release = (holder: Claim, shown: Lease | undefined): Promise<void> =>
  revokeUnless(holder.leaseId, async () => {
    const { keys = [] } = await timeToLive(holder.leaseId);
    for (const key of keys.filter((it) => startOf(fromBase64(it)) === startOf(holder.key))) {
      const { kvs: [found] = [] } = await post<{ kvs?: RawPair[] }>("v3/kv/range", { key, keys_only: true });
      if (found && pair(found).createRevision === holder.createRevision) {
        return shown && changeOfKeys(shown, keys);
      }
    }
    return `Lease ${holder.leaseId} no longer holds this lock.`;
  });

/** Revokes `lease`, if it still has the keys that were shown. */
export const revoke = (lease: Lease): Promise<void> =>
  revokeUnless(lease.id, async () => {
    const { grantedTTL, keys = [] } = await timeToLive(lease.id);
    if (grantedTTL === undefined) {
      return `Lease ${lease.id} has already ended.`;
    }
    return changeOfKeys(lease, keys);
  });

/** Leases, locks and ZooKeeper's sessions, polled every few seconds. */
import { effect, signal } from "@preact/signals";
import { get, messageOf, ranges } from "./api";
import { type Bytes, fromBase64 } from "./bytes";
import { figure, overview, ownMember } from "./cluster";
import * as zookeeper from "./zookeeper";

interface RawLease {
  id: string;
  ttl_seconds: number;
  remaining_ms: number;
  keys: string[];
  key_count: number;
}

interface RawLock {
  name: string;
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
  /** When it expires on this page's clock, in milliseconds. */
  endsAt: number;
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
  queue: Claim[];
}

export interface Coordination {
  leaseCount: number;
  leases: Lease[];
  locks: Lock[];
  isComplete: boolean;
  /** A text says why they cannot be read. Undefined if the member does not serve ZooKeeper. */
  sessions: zookeeper.Sessions | string | undefined;
}

export const coordination = signal<Coordination | undefined>(undefined);

/** The maximum number of locks whose values are read, and of entries in the queue of each. */
const LOCKS_READ_MAX = 50;
const QUEUE_READ_MAX = 20;

async function locks(found: RawLock[]): Promise<Lock[]> {
  const read = found.slice(0, LOCKS_READ_MAX).flatMap((lock) => lock.queue.slice(0, QUEUE_READ_MAX));
  const pairs = await ranges(read.map(({ key }) => ({ key: fromBase64(key) })));
  const values = new Map(pairs.flatMap((it) => it.pairs).map(({ key, value }) => [key, value]));
  return found.map(({ name, queue }) => ({
    name: fromBase64(name),
    queue: queue.map((claim) => {
      const key = fromBase64(claim.key);
      return {
        key,
        leaseId: claim.lease_id,
        createRevision: claim.create_revision,
        value: values.get(key) ?? ("" as Bytes),
      };
    }),
  }));
}

async function poll(): Promise<Coordination> {
  const found = await get<Listed>("leases");
  const now = performance.now();
  const read = await locks(found.locks);
  const member = ownMember.peek();
  const hasZooKeeper = member && figure(member, "quorate_zookeeper_sessions") !== undefined;
  return {
    leaseCount: found.lease_count,
    leases: found.leases.map((lease) => ({
      id: lease.id,
      ttlSeconds: lease.ttl_seconds,
      endsAt: now + lease.remaining_ms,
      keys: lease.keys.map(fromBase64),
      keyCount: lease.key_count,
    })),
    locks: read,
    isComplete: found.is_complete,
    sessions: hasZooKeeper ? await zookeeper.sessions().catch(messageOf) : undefined,
  };
}

/** Polls after each poll of the cluster, unless the previous request is still pending. Returns a function that stops. */
export function watchCoordination(): () => void {
  let [isAsking, isStopped] = [false, false];
  const stop = effect(() => {
    if (overview.value === undefined || isAsking) {
      return;
    }
    isAsking = true;
    // After a failure, the page keeps the old data.
    poll()
      .then((found) => (coordination.value = isStopped ? coordination.peek() : found))
      .catch(() => undefined)
      .finally(() => {
        isAsking = false;
      });
  });
  return () => {
    stop();
    isStopped = true;
    // Clear the data, because the next user may have other permissions.
    coordination.value = undefined;
  };
}

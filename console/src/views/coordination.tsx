/** Locks and elections with their waiting clients, the leases that expire next, and ZooKeeper's sessions. */
import { useEffect } from "preact/hooks";
import { post } from "../api";
import { readable } from "../bytes";
import { isEditing, user } from "../cluster";
import { type Claim, coordination, type Lease, type Lock, watchCoordination } from "../coordination";
import * as format from "../format";
import { address } from "../route";
import { readTenure } from "../tenure";
import type { Sessions } from "../zookeeper";
import { Careful } from "./edit";
import { useLoaded } from "./loading";
import { PageHeader, Section, useShort } from "./parts";

const SHOWN = 10;

/** Only this many locks show since when they are held, because each takes a request. */
const TIMES_MAX = 50;

const NOT_READ = "Waiting for the member's response.";

/** Revokes a lease, which deletes its keys and releases its locks. */
const revoke = (id: string) =>
  post("v3/lease/revoke", { ID: BigInt(`0x${id}`).toString() }).catch(() => undefined);

function Claimant({ claim }: { claim: Claim }) {
  return (
    <>
      <a href={address("key", claim.key)}>
        {claim.value === "" ? `lease ${claim.leaseId}` : readable(claim.value)}
      </a>
      {claim.value !== "" && <span class="faint"> lease {claim.leaseId}</span>}
    </>
  );
}

function Since({ lock, holder }: { lock: Lock; holder: Claim }) {
  const { value } = useLoaded(
    () => readTenure(lock.name, holder.createRevision),
    [holder.key, holder.createRevision],
  );
  if (value === undefined) {
    return null;
  }
  const text = value.isExact ? "since" : "since before the last compaction; joined the queue at";
  return (
    <p class="faint">
      {text} {format.time(value.timeMs)}
    </p>
  );
}

function LockRow({ lock, hasTime }: { lock: Lock; hasTime: boolean }) {
  const [holder, ...waiting] = lock.queue;
  return (
    <li>
      <h3 class="path">{readable(lock.name)}</h3>
      {holder && (
        <p>
          held by <Claimant claim={holder} />
        </p>
      )}
      {holder && hasTime && <Since lock={lock} holder={holder} />}
      {waiting.length === 0 ? (
        <p class="faint">no waiters</p>
      ) : (
        <details open={waiting.length <= 3}>
          <summary>{format.count(waiting.length)} waiting</summary>
          <ol>
            {waiting.slice(0, 100).map((claim) => (
              <li key={claim.key}>
                <Claimant claim={claim} />
              </li>
            ))}
          </ol>
        </details>
      )}
      {isEditing.value && holder && (
        <Careful
          text="Release"
          question="This revokes the holder's lease and deletes its keys. The holder may go on as if it had the lock."
          act={() => revoke(holder.leaseId)}
        />
      )}
    </li>
  );
}

/** A user without a permission for all keys cannot know whether there are other locks and leases. */
const qualifier = (): string => (user.value && user.value !== "root" ? " that you may read" : "");

function LocksView() {
  const { locks = [], isComplete = true } = coordination.value ?? {};
  const { shown, button } = useShort(locks, SHOWN);
  return (
    <Section id="locks" title="Locks and elections" command="quoratectl locks">
      {locks.length === 0 && (
        <p class="faint">
          {coordination.value ? `There are no locks or elections${qualifier()}.` : NOT_READ}
        </p>
      )}
      <ul class="locks">
        {shown.map((lock, index) => (
          <LockRow key={lock.name} lock={lock} hasTime={index < TIMES_MAX} />
        ))}
      </ul>
      {button}
      {!isComplete && <p class="faint">This page shows only some of the leases, so locks may be missing.</p>}
    </Section>
  );
}

function LeaseRow({ lease }: { lease: Lease }) {
  const left = Math.max(0, lease.endsAt - performance.now()) / 1000;
  const part = Math.min(1, left / lease.ttlSeconds);
  const others = lease.keyCount - lease.keys.length;
  const withKeys = lease.keyCount === 0 ? "" : ` and delete its ${format.plural(lease.keyCount, "key")}`;
  return (
    <li>
      <span class="path">
        {lease.keys.length === 0 && <span class="faint">no keys</span>}
        {lease.keys.map((key) => (
          <a key={key} href={address("key", key)}>
            {readable(key)}
          </a>
        ))}
        {others > 0 && <span class="faint">and {format.count(others)} more</span>}
      </span>
      <span class="faint left">lease {lease.id}</span>
      <span class="left">
        {format.duration(left)} of {format.duration(lease.ttlSeconds)}
      </span>
      <span class="bar" aria-hidden="true">
        <span style={{ width: `${100 * part}%` }} />
      </span>
      {isEditing.value && (
        <Careful text="Revoke" question={`Revoke the lease${withKeys}?`} act={() => revoke(lease.id)} />
      )}
    </li>
  );
}

function LeasesView() {
  const { leases = [], leaseCount = 0, isComplete = true } = coordination.value ?? {};
  const { shown, button } = useShort(leases, SHOWN);
  return (
    <Section id="leases" title="Leases" command="quoratectl lease list">
      <p class="faint">
        {!coordination.value
          ? NOT_READ
          : leaseCount === 0
            ? `There are no leases${qualifier()}.`
            : `${isComplete ? "" : "At least "}${format.plural(leaseCount, "lease")}${qualifier()}, the next to expire first`}
      </p>
      <ul class="leases">
        {shown.map((lease) => (
          <LeaseRow key={lease.id} lease={lease} />
        ))}
      </ul>
      {button}
    </Section>
  );
}

function SessionList({ count, sessions }: Sessions) {
  const { shown, button } = useShort(sessions, SHOWN);
  return (
    <>
      <p class="faint">
        {format.plural(count, "session")}
        {count > sessions.length && `, of which the first ${format.count(sessions.length)} are listed`}
      </p>
      <ul class="leases">
        {shown.map(({ id, timeout_ms, ephemerals }) => (
          <li key={id}>
            <span class="path">{id}</span>
            <span class="faint left">{format.plural(ephemerals, "ephemeral znode")}</span>
            <span class="left">timeout {format.duration(timeout_ms / 1000)}</span>
          </li>
        ))}
      </ul>
      {button}
    </>
  );
}

export function CoordinationPage() {
  const sessions = coordination.value?.sessions;
  useEffect(watchCoordination, []);
  return (
    <>
      <PageHeader title="Locks and leases" />
      <LocksView />
      <LeasesView />
      {sessions && (
        <Section id="sessions" title="ZooKeeper sessions">
          {typeof sessions === "string" ? (
            <p class="faint">{format.sentence(sessions)}</p>
          ) : (
            <SessionList {...sessions} />
          )}
        </Section>
      )}
    </>
  );
}

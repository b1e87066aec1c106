/** Locks and elections with their waiting clients, leases, and ZooKeeper's sessions. */
import type { Task } from "../action";
import { isRefusal, messageOf } from "../api";
import { abbreviated, type Bytes } from "../bytes";
import { figure, isEditing, ownMember, POLL_MS, user } from "../cluster";
import {
  type Claim,
  type Coordination,
  type Lease,
  type Lock,
  readCoordination,
  release,
  revoke,
} from "../coordination";
import * as format from "../format";
import { address } from "../route";
import { readTenure } from "../tenure";
import * as zookeeper from "../zookeeper";
import { ActionButton } from "./action";
import { LoadStatus, useLoaded } from "./loading";
import { PageHeader, Section, useShort } from "./parts";

const SHOWN = 10;

/** Further clients in a queue are only counted. */
const WAITERS_SHOWN = 100;

/** Only this many locks show since when they are held, because each takes a request. */
const TIMES_MAX = 50;

function KeyLink({ name }: { name: Bytes }) {
  return <a href={address("key", name)}>{abbreviated(name)}</a>;
}

function Claimant({ claim }: { claim: Claim }) {
  return (
    <>
      <a href={address("key", claim.key)}>
        {claim.value === "" ? `lease ${claim.leaseId}` : abbreviated(claim.value)}
      </a>
      {claim.value !== "" && <span class="faint"> lease {claim.leaseId}</span>}
    </>
  );
}

function Since({ lock, holder }: { lock: Lock; holder: Claim }) {
  const { value, error } = useLoaded(
    () => readTenure(lock.name, holder.createRevision),
    [holder.key, holder.createRevision],
  );
  if (value === undefined) {
    return error === undefined ? null : <p class="faint">since an unknown time: {messageOf(error)}</p>;
  }
  const text = value.isExact
    ? "first in the queue since"
    : "since before the last compaction; joined the queue at";
  return (
    <p class="faint">
      {text} {format.time(value.timeMs)}
    </p>
  );
}

function keyNames({ keys, keyCount }: Lease): string {
  const others = keyCount - keys.length;
  return keys.map(abbreviated).join(", ") + (others > 0 ? ` and ${format.count(others)} more` : "");
}

/** The holder's lease may have further keys, even of other locks. It is among `leases` unless it is not listed. */
function releaseTask(lock: Lock, holder: Claim, leases: Lease[]): Task {
  const listed = leases.find(({ id }) => id === holder.leaseId);
  const keys = listed
    ? `its ${format.plural(listed.keyCount, "key")}`
    : "all its keys, also those of other locks";
  const name = abbreviated(lock.name);
  const lease = `lease ${holder.leaseId}`;
  const owner = holder.value === "" ? lease : `${abbreviated(holder.value)} (${lease})`;
  return {
    name: `Release ${name}`,
    question: {
      title: `Release ${name}, which is held by ${owner}?`,
      details: (
        <>
          <p>This revokes that lease and deletes {keys}. The holder may go on as if it had the lock.</p>
          {listed && <p class="path">{keyNames(listed)}</p>}
        </>
      ),
      verb: "Release",
    },
    work: () => release(holder, listed).then(() => `Revoked ${lease}, which held ${name}.`),
  };
}

/** Who holds `lock`, or why its `first` client does not. */
function Standing({ lock, first }: { lock: Lock; first: Claim }) {
  const claimant = <Claimant claim={first} />;
  switch (lock.state) {
    case "held":
      return <p>held by {claimant}</p>;
    case "handover":
      return <p>handover: {claimant} is next, and waits for the previous holder to stop</p>;
    case "blocked":
      return (
        <p>
          <strong>blocked</strong> by the key <KeyLink name={lock.blockedBy ?? lock.name} />, which belongs to
          no candidate. Nobody holds the lock until that key is deleted.
        </p>
      );
    case "unknown":
      return <p>The holder is unknown, because you see only a part of this queue.</p>;
  }
}

function LockRow({ lock, leases, hasTime }: { lock: Lock; leases: Lease[]; hasTime: boolean }) {
  const [first] = lock.queue;
  const holder = lock.state === "held" ? first : undefined;
  const waiting = lock.queue.slice(holder || lock.state === "handover" ? 1 : 0);
  return (
    <li>
      <h3 class="path">{abbreviated(lock.name) || '""'}</h3>
      {first && <Standing lock={lock} first={first} />}
      {holder && hasTime && <Since lock={lock} holder={holder} />}
      {waiting.length === 0 ? (
        <p class="faint">no waiters</p>
      ) : (
        <details open={waiting.length <= 3}>
          <summary>
            {format.count(waiting.length)} {lock.state === "unknown" ? "in the queue" : "waiting"}
          </summary>
          <ol>
            {waiting.slice(0, WAITERS_SHOWN).map((claim) => (
              <li key={claim.key}>
                <Claimant claim={claim} />
              </li>
            ))}
          </ol>
          {waiting.length > WAITERS_SHOWN && (
            <p class="faint">and {format.count(waiting.length - WAITERS_SHOWN)} more</p>
          )}
        </details>
      )}
      {isEditing.value && holder && (
        <ActionButton text="Release" subject={lock.name} task={() => releaseTask(lock, holder, leases)} />
      )}
    </li>
  );
}

/** A user without a permission for all keys cannot know whether there are other locks and leases. */
const qualifier = (): string => (user.value && user.value !== "root" ? " that you may read" : "");

function LocksView({ locks, leases, isComplete }: Coordination) {
  const { shown, button } = useShort(locks, SHOWN);
  return (
    <Section id="locks" title="Locks and elections" command="quoratectl locks">
      {locks.length === 0 && <p class="faint">There are no locks or elections{qualifier()}.</p>}
      <ul class="locks">
        {shown.map((lock, index) => (
          <LockRow key={lock.name} lock={lock} leases={leases} hasTime={index < TIMES_MAX} />
        ))}
      </ul>
      {button}
      {!isComplete && <p class="faint">This page shows only some of the leases, so locks may be missing.</p>}
    </Section>
  );
}

function revokeTask(lease: Lease): Task {
  const keys = format.plural(lease.keyCount, "key");
  const names = keyNames(lease);
  return {
    name: `Revoke lease ${lease.id}`,
    question: {
      title: `Revoke lease ${lease.id}${lease.keyCount === 0 ? "" : ` and delete its ${keys}`}?`,
      details: names && <p class="path">{names}</p>,
      verb: "Revoke",
    },
    work: () => revoke(lease).then(() => `Revoked lease ${lease.id}.`),
  };
}

function LeaseRow({ lease }: { lease: Lease }) {
  const left = lease.remainingSeconds;
  const part = Math.min(1, left / lease.ttlSeconds);
  const others = lease.keyCount - lease.keys.length;
  return (
    <li>
      <span class="path">
        {lease.keys.length === 0 && <span class="faint">no keys</span>}
        {lease.keys.map((key) => (
          <KeyLink key={key} name={key} />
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
      {isEditing.value && <ActionButton text="Revoke" subject={lease.id} task={() => revokeTask(lease)} />}
    </li>
  );
}

/** Ends a sentence about `count` things, of which only the first `listed` may be on the page. */
const ofWhich = (count: number, listed: number): string =>
  count > listed ? `, of which the first ${format.count(listed)} by ID are listed` : "";

function LeasesView({ leases, leaseCount, isComplete }: Coordination) {
  const { shown, button } = useShort(leases, SHOWN);
  return (
    <Section id="leases" title="Leases" command="quoratectl lease list">
      <p class="faint">
        {leaseCount === 0
          ? `There are no leases${qualifier()}.`
          : `${isComplete ? "" : "At least "}${format.plural(leaseCount, "lease")}${qualifier()}${ofWhich(leaseCount, leases.length)}`}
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

function SessionList({ count, sessions }: zookeeper.Sessions) {
  const { shown, button } = useShort(sessions, SHOWN);
  return (
    <>
      <p class="faint">
        {format.plural(count, "session")}
        {ofWhich(count, sessions.length)}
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

function SessionsView() {
  const loaded = useLoaded(zookeeper.sessions, [], { everyMs: POLL_MS });
  return (
    <Section id="sessions" title="ZooKeeper sessions">
      {isRefusal(loaded.error) ? (
        <p class="faint">{format.sentence(messageOf(loaded.error))}</p>
      ) : (
        <LoadStatus of={loaded} />
      )}
      {loaded.value && <SessionList {...loaded.value} />}
    </Section>
  );
}

export function CoordinationPage() {
  const loaded = useLoaded(readCoordination, [], { everyMs: POLL_MS });
  const member = ownMember.value;
  return (
    <>
      <PageHeader title="Locks and leases" />
      <LoadStatus of={loaded} />
      {loaded.value && <LocksView {...loaded.value} />}
      {loaded.value && <LeasesView {...loaded.value} />}
      {member && figure(member, "quorate_zookeeper_sessions") !== undefined && <SessionsView />}
    </>
  );
}

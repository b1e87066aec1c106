/** Which machines have applied the settings of each prefix, and whose turn it is. */
import { abbreviated, type Bytes } from "../bytes";
import { user } from "../cluster";
import { count, plural } from "../format";
import {
  followedPrefixes,
  type Report,
  type Rollout,
  readRollouts,
  rolloutCommand,
  STATUSES,
  type Turn,
} from "../rollout";
import { address, rest } from "../route";
import { LoadStatus, useLoaded } from "./loading";
import { Command, PageHeader, Section, useShort } from "./parts";
import { Lines, Name } from "./text";

/** The reports of a large fleet take long to read, so they are read less often. */
const pauseMs = (tookMs: number): number => Math.max(2000, 5 * tookMs);

/** The lengths of the lists until the user asks for more. */
const REPORTS_SHOWN = 50;
const FAILURES_SHOWN = 3;
const NAMES_SHOWN = 10;

/** If a change concerns more rollouts, there is one link to all of them. */
const LINKS_MAX = 3;

const EVENTS: Record<Turn["state"], string> = {
  applying: "is applying a change",
  retrying: "has failed, and is trying again",
  failed: "has failed in its turn",
  lost: "has died, hangs or is cut off in its turn",
  malformed: "is a malformed turn",
};

function summary(reports: Report[]): string {
  const parts = STATUSES.flatMap((status) => {
    const { length } = reports.filter((report) => report.status === status);
    return length > 0 ? [`${count(length)} ${status}`] : [];
  });
  return parts.join(", ");
}

function Failure({ prefix, turn }: { prefix: Bytes; turn: Turn }) {
  return (
    <li class={turn.hasStoppedRollout ? "problem" : "retrying"}>
      <p>
        {turn.hasStoppedRollout && "The rollout has stopped: "}
        <strong>{abbreviated(turn.name)}</strong> {EVENTS[turn.state]}.
        {!turn.hasStoppedRollout && " No other machine gets a turn meanwhile."}
      </p>
      {turn.error && (
        <p>
          <Lines text={turn.error.trimEnd()} />
        </p>
      )}
      {turn.hasStoppedRollout && (
        <p>
          Correct the settings, or give up on this machine:{" "}
          <Command text={rolloutCommand(prefix, turn.name)} />
        </p>
      )}
    </li>
  );
}

function TurnsView({ prefix, turns, waiting }: Rollout) {
  const stopped = turns.filter((turn) => turn.hasStoppedRollout);
  const failures = useShort(
    [...stopped, ...turns.filter((turn) => turn.state === "retrying")],
    FAILURES_SHOWN,
  );
  const applying = turns.filter((turn) => turn.state === "applying");
  const names = useShort(applying, NAMES_SHOWN);
  return (
    <div class="turns">
      <ul>
        {failures.shown.map((turn) => (
          <Failure key={turn.slot} prefix={prefix} turn={turn} />
        ))}
      </ul>
      {failures.button}
      {applying.length > 0 && (
        <p>
          Applying a change: {names.shown.map(({ name }) => abbreviated(name)).join(", ")} {names.button}
        </p>
      )}
      {waiting > 0 && <p>Waiting for a turn: {plural(waiting, "machine")}</p>}
    </div>
  );
}

function ReportRow({ name, status, revision, error, isGivenUp }: Report) {
  return (
    <tr>
      <td class="wrapped identifier">
        <span>
          <Name bytes={name} />
        </span>
      </td>
      <td>
        <span class="pills">
          <span class={`pill ${status === "rejected" || status === "gone" ? "bad" : ""}`}>{status}</span>
          {isGivenUp && <span class="pill">given up</span>}
        </span>
      </td>
      <td>{revision > 0 ? revision : "none"}</td>
      <td class="wrapped">{error && <Lines text={error.trimEnd()} />}</td>
    </tr>
  );
}

function RolloutView({ id, rollout }: { id: string; rollout: Rollout }) {
  const { prefix, reports } = rollout;
  const { shown, button } = useShort(reports, REPORTS_SHOWN);
  const side = <span>{summary(reports)}</span>;
  return (
    <Section id={id} title={abbreviated(prefix)} command={rolloutCommand(prefix)} side={side}>
      <TurnsView {...rollout} />
      <table class="reports">
        <thead>
          <tr>
            <th scope="col">Name</th>
            <th scope="col">Status</th>
            <th scope="col">Revision</th>
            <th scope="col">Last error</th>
          </tr>
        </thead>
        <tbody>
          {shown.map((report) => (
            <ReportRow key={report.name} {...report} />
          ))}
        </tbody>
      </table>
      {button}
    </Section>
  );
}

/** All rollouts, or only that of the prefix in the address. */
export function RolloutPage() {
  const loaded = useLoaded(() => readRollouts(user.peek() ?? null), [], { everyMs: pauseMs });
  const chosen = rest.value;
  const rollouts = loaded.value?.filter(({ prefix }) => chosen === "" || prefix === chosen);
  return (
    <>
      <PageHeader title="Rollouts">{chosen !== "" && <a href="#/rollouts">All prefixes</a>}</PageHeader>
      <LoadStatus of={loaded} />
      {rollouts?.length === 0 && (
        <p class="empty path">
          There are no reports {chosen !== "" && `for ${abbreviated(chosen)} `}that you may read. With{" "}
          <code>quoratectl sync --report</code>, a machine reports which settings it has applied.
        </p>
      )}
      {rollouts?.map((rollout, at) => (
        <RolloutView key={rollout.prefix} id={`rollout-${at}`} rollout={rollout} />
      ))}
    </>
  );
}

/**
 * Links to the rollouts that a write has started. `written` must keep its identity between renders. There are no links
 * if the reports cannot be read, because the write has succeeded all the same.
 */
export function RolloutLinks({ written }: { written: { key: Bytes }[] }) {
  const load = () =>
    followedPrefixes(
      user.peek() ?? null,
      written.map(({ key }) => key),
    );
  const { value: prefixes = [] } = useLoaded(load, [written]);
  if (prefixes.length > LINKS_MAX) {
    return (
      <p class="rollout-link">
        <a href="#/rollouts">Follow the rollouts of {count(prefixes.length)} prefixes</a>
      </p>
    );
  }
  return (
    <>
      {prefixes.map((prefix) => (
        <p key={prefix} class="rollout-link">
          <a href={address("rollouts", prefix)}>Follow the rollout of {abbreviated(prefix) || "all keys"}</a>
        </p>
      ))}
    </>
  );
}

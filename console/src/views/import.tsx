/**
 * The import of a file: its review, progress and result.
 *
 * The state is kept outside the components, so that a visit to another page or an expired session cannot lose the
 * report of what was written.
 */
import { effect, signal } from "@preact/signals";
import { useMemo } from "preact/hooks";
import { grantsOf } from "../access";
import { Action, Failure } from "../action";
import { messageOf } from "../api";
import { abbreviated, type Bytes, readableText } from "../bytes";
import { isEditing, onOtherUser, user } from "../cluster";
import { count, plural, sentence } from "../format";
import { apply, compare, type Outcome, type Plan, type Put, report, revisionCount } from "../transfer/import";
import { parse } from "../transfer/parse";
import { useAction } from "./action";
import type { ShownChange } from "./change";
import { ReviewBox, ReviewedChanges } from "./review";
import { RolloutLinks } from "./rollout";

/** One review of a file, and the import that may follow it. */
class Job {
  readonly action = new Action();
  readonly stop = new AbortController();
  /** The plan that waits for a confirmation. */
  readonly plan = signal<Plan | undefined>(undefined);
  readonly progress = signal<{ done: number; total: number } | undefined>(undefined);
  readonly ended = signal<{ plan: Plan; outcome: Outcome } | undefined>(undefined);
  /** Whether the file could be read. If not, another review cannot help. */
  isParsed = false;

  constructor(
    readonly name: string,
    readonly entries: Promise<Map<Bytes, Bytes>>,
  ) {}

  async review(say: (text: string) => void): Promise<string> {
    try {
      say("Reading…");
      const wanted = await this.entries;
      this.isParsed = true;
      const grants = await grantsOf(user.peek() ?? null);
      const plan = await compare(
        wanted,
        grants,
        this.counter("Compared", wanted.size, say),
        this.stop.signal,
      );
      this.plan.value = plan;
      const { puts, created, unchanged } = plan;
      const counts = `${count(created)} new, ${count(puts.length - created)} changed, ${count(unchanged)} unchanged.`;
      return puts.length === 0 ? `Nothing to import: ${counts}` : counts;
    } catch (error) {
      throw new Failure("refused", `${sentence(messageOf(error))} Nothing was written.`);
    }
  }

  async write(plan: Plan, say: (text: string) => void): Promise<string> {
    this.plan.value = undefined;
    const outcome = await apply(plan, this.counter("Wrote", plan.puts.length, say), this.stop.signal);
    this.ended.value = { plan, outcome };
    if (outcome.reason !== undefined) {
      const state = outcome.uncertain > 0 ? "unknown" : "refused";
      throw new Failure(state, `The import did not finish. ${sentence(outcome.reason)}`);
    }
    return `Imported ${plural(outcome.written, "key")}.`;
  }

  private counter(verb: string, total: number, say: (text: string) => void): (done: number) => void {
    const show = (done: number) => {
      this.progress.value = { done, total };
      say(`${verb} ${count(done)} of ${plural(total, "key")}…`);
    };
    show(0);
    return show;
  }
}

const current = signal<Job | undefined>(undefined);

function close(): void {
  current.peek()?.stop.abort();
  current.value = undefined;
}

onOtherUser(close);

// A read-only page writes nothing.
effect(() => {
  const job = current.peek();
  if (!isEditing.value && job?.action.isWrite) {
    job.stop.abort();
  }
});

function review(name: string, entries: Job["entries"]): void {
  const job = new Job(name, entries);
  current.peek()?.action.dismiss();
  current.value = job;
  job.action.run({ name, isHarmless: true, work: (say) => job.review(say) });
}

const changeOf = ({ key, value, seen, old }: Put): ShownChange => ({
  key,
  kind: seen > 0 ? "changed" : "created",
  before: old === undefined ? undefined : { value: old },
  after: { value },
});

function PlanView({ plan }: { plan: Plan }) {
  const { puts } = plan;
  // Values that are overwritten matter most, so they come first.
  const changes = useMemo(
    () => [...puts].sort((one, other) => Math.sign(other.seen) - Math.sign(one.seen)).map(changeOf),
    [puts],
  );
  const revisions = revisionCount(plan);
  const broken = puts.filter((put) => put.breaksJson);
  return (
    <>
      {broken[0] && (
        <p role="alert" class="error">
          This replaces JSON with something else in {plural(broken.length, "key")}, such as{" "}
          {abbreviated(broken[0].key)}.
        </p>
      )}
      {revisions > 1 && (
        <p>This import takes {plural(revisions, "revision")}. Clients see the steps in between.</p>
      )}
      <ReviewedChanges changes={changes} />
    </>
  );
}

function JobView({ job }: { job: Job }) {
  const action = useAction(job.action);
  const plan = job.plan.value?.puts.length ? job.plan.value : undefined;
  const progress = action.isBusy ? job.progress.value : undefined;
  const ended = job.ended.value;
  const confirmation = plan && {
    text: `Import ${plural(plan.puts.length, "key")}`,
    act: () => action.run({ name: job.name, work: (say) => job.write(plan, say) }),
  };
  return (
    <ReviewBox
      title={job.name}
      review={job.isParsed ? () => review(job.name, job.entries) : undefined}
      stop={() => job.stop.abort()}
      {...{ action, confirmation, close }}
    >
      {progress && <progress aria-label="Progress" value={progress.done} max={progress.total} />}
      {plan && <PlanView plan={plan} />}
      {ended?.outcome.reason && report(ended.plan, ended.outcome).map((line) => <p key={line}>{line}</p>)}
      {ended && ended.outcome.written > 0 && <RolloutLinks written={ended.plan.puts} />}
    </ReviewBox>
  );
}

export function ImportKeys() {
  if (current.value) {
    return <JobView job={current.value} />;
  }
  const choose = (file: File | undefined) =>
    file && review(`Import ${readableText(file.name)}`, parse(file, file.name));
  return isEditing.value ? (
    <details class="new">
      <summary>Import a file</summary>
      <label>
        YAML or JSON, as an export writes it. You review the changes first.
        <input type="file" onChange={(event) => choose(event.currentTarget.files?.[0])} />
      </label>
    </details>
  ) : null;
}

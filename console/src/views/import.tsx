/**
 * The import of a file: its review, progress and result.
 *
 * The state is kept outside the components, so that a visit to another page or an expired session cannot lose the
 * report of what was written.
 */
import { effect, signal } from "@preact/signals";
import { useLayoutEffect, useRef } from "preact/hooks";
import { grantsOf } from "../access";
import { messageOf } from "../api";
import { abbreviated, type Bytes } from "../bytes";
import { isEditing, user } from "../cluster";
import { count, plural, sentence } from "../format";
import { apply, compare, type Outcome, type Plan, report, revisionCount } from "../transfer/import";
import { parse } from "../transfer/parse";
import { RolloutLinks } from "./rollout";

/** The number of keys that a review lists. The others are only counted. */
const KEYS_SHOWN_MAX = 100;

interface Job {
  fileName: string;
  entries: Promise<Map<Bytes, Bytes>>;
  /** The user who has chosen the file. */
  owner: string | null;
  stop: AbortController;
}

type Step =
  | { name: "comparing" | "writing"; done: number; total: number }
  | { name: "review"; plan: Plan }
  | { name: "ended"; plan: Plan; outcome: Outcome }
  | { name: "failed"; text: string; mayRetry: boolean };

const current = signal<{ job: Job; step: Step } | undefined>(undefined);

function show(job: Job, step: Step): void {
  if (current.peek()?.job === job) {
    current.value = { job, step };
  }
}

function close(): void {
  current.peek()?.job.stop.abort();
  current.value = undefined;
}

// Another user must neither see nor continue the import, and a read-only page writes nothing.
effect(() => {
  const [name, mayWrite, state] = [user.value, isEditing.value, current.peek()];
  if (state && name !== undefined && name !== state.job.owner) {
    close();
  } else if (!mayWrite && state?.step.name === "writing") {
    state.job.stop.abort();
  }
});

addEventListener("beforeunload", (event) => {
  if (current.peek()?.step.name === "writing") {
    event.preventDefault();
  }
});

async function review(fileName: string, entries: Job["entries"]): Promise<void> {
  const job = { fileName, entries, owner: user.peek() ?? null, stop: new AbortController() };
  current.value = { job, step: { name: "comparing", done: 0, total: 0 } };
  let mayRetry = false;
  try {
    const wanted = await entries;
    mayRetry = true;
    const progress = (done: number) => show(job, { name: "comparing", done, total: wanted.size });
    const plan = await compare(wanted, await grantsOf(job.owner), progress, job.stop.signal);
    show(job, { name: "review", plan });
  } catch (error) {
    show(job, { name: "failed", text: `${sentence(messageOf(error))} Nothing was written.`, mayRetry });
  }
}

async function confirm(job: Job, plan: Plan): Promise<void> {
  const progress = (done: number) => show(job, { name: "writing", done, total: plan.puts.length });
  progress(0);
  show(job, { name: "ended", plan, outcome: await apply(plan, progress, job.stop.signal) });
}

function statusOf(step: Step): string {
  switch (step.name) {
    case "comparing":
      return step.total === 0 ? "Reading…" : `Compared ${count(step.done)} of ${plural(step.total, "key")}…`;
    case "review": {
      const { puts, created, unchanged } = step.plan;
      const counts = `${count(created)} new, ${count(puts.length - created)} changed, ${count(unchanged)} unchanged.`;
      return puts.length === 0 ? `Nothing to import: ${counts}` : counts;
    }
    case "writing":
      return `Wrote ${count(step.done)} of ${plural(step.total, "key")}…`;
    case "ended": {
      const { written, reason } = step.outcome;
      return reason === undefined
        ? `Imported ${plural(written, "key")}.`
        : sentence(`The import did not finish: ${reason}`);
    }
    case "failed":
      return step.text;
  }
}

function PlanView({ plan }: { plan: Plan }) {
  const [puts, revisions] = [plan.puts, revisionCount(plan)];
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
      {/* biome-ignore lint/a11y/noNoninteractiveTabindex: the keyboard scrolls only what has the focus */}
      <ul class="changes" tabIndex={0} aria-label="Keys to write">
        {puts.slice(0, KEYS_SHOWN_MAX).map(({ key, seen }) => (
          <li key={key}>
            <span class={`kind ${seen > 0 ? "changed" : "created"}`}>{seen > 0 ? "changed" : "new"}</span>{" "}
            <span class="path">{abbreviated(key)}</span>
          </li>
        ))}
      </ul>
      {puts.length > KEYS_SHOWN_MAX && (
        <p class="faint">
          The first {KEYS_SHOWN_MAX} of {plural(puts.length, "key")} are listed.
        </p>
      )}
    </>
  );
}

function Dialog({ job, step }: { job: Job; step: Step }) {
  // Each step removes the button that was pressed, so the box takes the focus.
  const box = useRef<HTMLDivElement>(null);
  useLayoutEffect(() => box.current?.focus(), [step.name]);
  const plan = step.name === "review" && step.plan.puts.length > 0 ? step.plan : undefined;
  const isPartial = step.name === "ended" && step.outcome.reason !== undefined;
  const onKeyDown = (event: KeyboardEvent) => event.key === "Escape" && step.name !== "writing" && close();
  return (
    <div
      class="review transfer"
      role="dialog"
      aria-labelledby="import"
      tabIndex={-1}
      ref={box}
      onKeyDown={onKeyDown}
    >
      <h2 id="import">Import {job.fileName}</h2>
      <p role="status" class={isPartial || step.name === "failed" ? "error" : ""}>
        {statusOf(step)}
      </p>
      {"total" in step && step.total > 0 && (
        <progress aria-label="Progress" value={step.done} max={step.total} />
      )}
      {plan && <PlanView plan={plan} />}
      {isPartial && report(step.plan, step.outcome).map((line) => <p key={line}>{line}</p>)}
      {step.name === "ended" && step.outcome.written > 0 && <RolloutLinks written={step.plan.puts} />}
      <p class="buttons">
        {plan && (
          <button type="button" class="danger" disabled={!isEditing.value} onClick={() => confirm(job, plan)}>
            Import {plural(plan.puts.length, "key")}
          </button>
        )}
        {(isPartial || (step.name === "failed" && step.mayRetry)) && (
          <button type="button" onClick={() => review(job.fileName, job.entries)}>
            Review again
          </button>
        )}
        {step.name === "writing" ? (
          <button type="button" onClick={() => job.stop.abort()}>
            Stop
          </button>
        ) : (
          <button type="button" onClick={close}>
            {plan || step.name === "comparing" ? "Cancel" : "Close"}
          </button>
        )}
      </p>
    </div>
  );
}

export function ImportKeys() {
  if (current.value) {
    return <Dialog {...current.value} />;
  }
  const choose = (file: File | undefined) => file && review(file.name, parse(file, file.name));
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

/** The review of a rollback, and the form that starts one for a time. */
import { useSignal } from "@preact/signals";
import { useEffect, useLayoutEffect, useRef } from "preact/hooks";
import { abbreviated, readable } from "../bytes";
import { count, plural, time } from "../format";
import type { KeyChange, Scope } from "../history";
import { apply, dryRun, endOfSecond, type Failure, failure, type Plan, type Target } from "../rollback";
import { ChangeList } from "./change";
import { RolloutLinks } from "./rollout";

export function TimeForm({ review }: { review: (target: Target) => void }) {
  const submit = (event: SubmitEvent) => {
    event.preventDefault();
    const field = String(new FormData(event.target as HTMLFormElement).get("time"));
    review({ timeMs: endOfSecond(field) });
  };
  return (
    <form class="when" onSubmit={submit}>
      <label>
        Local time{" "}
        <input
          name="time"
          type="datetime-local"
          step={1}
          min="1970-01-02T00:00"
          max="9999-12-31T00:00"
          required
        />
      </label>
      <button type="submit">Roll back to this time</button>
    </form>
  );
}

type Step =
  | { name: "comparing" }
  | { name: "review" | "applying"; plan: Plan }
  | { name: "done"; revision: number; count: number; changes: KeyChange[] }
  | ({ name: "failed" } & Failure);

function statusOf(step: Step): string {
  switch (step.name) {
    case "comparing":
      return "Comparing…";
    case "review": {
      if (step.plan.count === 0) {
        return `Nothing to roll back: no key ${step.plan.leasedCount > 0 ? "without a lease " : ""}differs.`;
      }
      const kinds = Object.entries(step.plan.counts).filter(([, number]) => number > 0);
      const parts = kinds.map(([kind, number]) => `${plural(number, "key")} will be ${kind}`);
      return `${parts.join(", ")}.`;
    }
    case "applying":
      return "Rolling back…";
    case "done":
      return `Rolled back ${plural(step.count, "key")} as revision ${count(step.revision)}.`;
    case "failed":
      return step.text;
  }
}

interface ReviewProps {
  scope: Scope;
  target: Target;
  close: () => void;
}

/** Shows what a rollback to `target` would change, and applies it once the user confirms. */
export function Review({ scope, target, close }: ReviewProps) {
  const state = useSignal<Step>({ name: "comparing" });
  const compare = async () => {
    state.value = { name: "comparing" };
    try {
      state.value = { name: "review", plan: await dryRun(scope, target) };
    } catch (error) {
      state.value = { name: "failed", ...failure(error, false) };
    }
  };
  const confirm = async (plan: Plan) => {
    state.value = { name: "applying", plan };
    try {
      state.value = { name: "done", changes: plan.changes, ...(await apply(scope, plan)) };
    } catch (error) {
      state.value = { name: "failed", ...failure(error, true) };
    }
  };
  useEffect(() => void compare(), []);
  const step = state.value;
  // Each step removes the button that was pressed, so the box takes the focus.
  const box = useRef<HTMLDivElement>(null);
  useLayoutEffect(() => box.current?.focus(), [step.name]);

  const plan = "plan" in step ? step.plan : undefined;
  const isAsking = step.name === "review" && step.plan.count > 0 && step.plan.siblings.length === 0;
  const goal = "revision" in target ? `revision ${count(target.revision)}` : time(target.timeMs);
  const onKeyDown = (event: KeyboardEvent) => event.key === "Escape" && step.name !== "applying" && close();
  return (
    <div class="review" role="dialog" aria-labelledby="review" tabIndex={-1} ref={box} onKeyDown={onKeyDown}>
      <h5 id="review">
        Roll back to {goal}
        {plan && "timeMs" in target && ` (revision ${count(plan.revision)})`}
      </h5>
      <p role="status" class={step.name === "failed" ? "error" : ""}>
        {statusOf(step)}
      </p>
      {step.name === "done" && <RolloutLinks written={step.changes} />}
      {plan && <PlanView plan={plan} />}
      {plan?.siblings[0] && (
        <p role="alert" class="error">
          Refused: this includes {plural(plan.siblings.length, "key")} outside {abbreviated(scope.key)}/, such
          as {abbreviated(plan.siblings[0])}, because the prefix does not end with a slash.
        </p>
      )}
      <p class="buttons">
        {plan && isAsking && (
          <button type="button" class="danger" onClick={() => confirm(plan)}>
            Roll back {plural(plan.count, "key")}
          </button>
        )}
        {step.name === "failed" && step.mayRetry && (
          <button type="button" onClick={compare}>
            Review again
          </button>
        )}
        {step.name !== "applying" && (
          <button type="button" onClick={close}>
            {isAsking || step.name === "comparing" ? "Cancel" : "Close"}
          </button>
        )}
      </p>
    </div>
  );
}

function PlanView({ plan }: { plan: Plan }) {
  const { changes, leasedKeys, leasedCount } = plan;
  return (
    <>
      <ChangeList changes={changes} hasKeys />
      {plan.count > changes.length && (
        <p class="faint">
          The first {changes.length} of {plural(plan.count, "key")} are listed.
        </p>
      )}
      {leasedCount > 0 && (
        <details class="leased" open={leasedCount <= 10}>
          <summary>Left alone because of a lease: {plural(leasedCount, "key")}</summary>
          <ul class="path">
            {leasedKeys.map((key) => (
              <li key={key}>{readable(key)}</li>
            ))}
          </ul>
          {leasedCount > leasedKeys.length && <p class="faint">The first {leasedKeys.length} are listed.</p>}
        </details>
      )}
    </>
  );
}

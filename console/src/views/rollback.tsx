/** The review of a rollback, and the form that starts one for a time. */
import { useSignal } from "@preact/signals";
import { useEffect } from "preact/hooks";
import { abbreviated } from "../bytes";
import { count, plural, time } from "../format";
import type { KeyChange, Scope } from "../history";
import { apply, dryRun, endOfSecond, failure, isAlreadyDone, type Plan, type Target } from "../rollback";
import { rangeName } from "../tree";
import { useAction } from "./action";
import { ReviewBox, ReviewedChanges } from "./review";
import { RolloutLinks } from "./rollout";
import { Name } from "./text";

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

function summary({ count, counts, leasedCount }: Plan): string {
  if (count === 0) {
    return `Nothing to roll back: no key ${leasedCount > 0 ? "without a lease " : ""}differs.`;
  }
  const kinds = Object.entries(counts).filter(([, number]) => number > 0);
  return `${kinds.map(([kind, number]) => `${plural(number, "key")} will be ${kind}`).join(", ")}.`;
}

interface ReviewProps {
  scope: Scope;
  target: Target;
  close: () => void;
}

/** Shows what a rollback to `target` would change, and applies it once the user confirms. */
export function Review({ scope, target, close }: ReviewProps) {
  const action = useAction();
  const reviewed = useSignal<Plan | undefined>(undefined);
  const written = useSignal<KeyChange[] | undefined>(undefined);
  const subject = scope.end === undefined ? abbreviated(scope.key) : rangeName(scope.key, scope.end);
  const goal = "revision" in target ? `revision ${count(target.revision)}` : time(target.timeMs);
  const name = `Roll back ${subject} to ${goal}`;
  const compare = async (progress: (text: string) => void) => {
    progress("Comparing…");
    const plan = await dryRun(scope, target).catch((error) => Promise.reject(failure(error, false)));
    reviewed.value = plan;
    return summary(plan);
  };
  const review = () => action.run({ name, isHarmless: true, work: compare });
  const confirm = (plan: Plan) => {
    const work = async (progress: (text: string) => void) => {
      progress("Rolling back…");
      reviewed.value = undefined;
      try {
        const done = await apply(scope, plan);
        written.value = plan.changes;
        return `Rolled back ${plural(done.count, "key")} as revision ${count(done.revision)}.`;
      } catch (error) {
        if (await isAlreadyDone(scope, plan, error)) {
          return `The keys are now as they were at revision ${count(plan.revision)}.`;
        }
        throw failure(error, true);
      }
    };
    action.run({ name, work });
  };
  useEffect(() => void review(), []);
  const plan = reviewed.value;
  const isPossible = plan !== undefined && plan.count > 0 && plan.siblings.length === 0;
  return (
    <ReviewBox
      title={plan && "timeMs" in target ? `${name} (revision ${count(plan.revision)})` : name}
      confirmation={
        isPossible ? { text: `Roll back ${plural(plan.count, "key")}`, act: () => confirm(plan) } : undefined
      }
      {...{ action, review, close }}
    >
      {written.value && <RolloutLinks written={written.value} />}
      {plan && <PlanView plan={plan} />}
      {plan?.siblings[0] && (
        <p role="alert" class="error">
          Refused: this includes {plural(plan.siblings.length, "key")} outside {abbreviated(scope.key)}/, such
          as {abbreviated(plan.siblings[0])}, because the prefix does not end with a slash.
        </p>
      )}
    </ReviewBox>
  );
}

function PlanView({ plan }: { plan: Plan }) {
  const { changes, leasedKeys, leasedCount } = plan;
  return (
    <>
      <ReviewedChanges changes={changes} />
      {plan.reportCount > 0 && (
        <p class="faint">Left alone: {plural(plan.reportCount, "key")} below quorate-reports:</p>
      )}
      {leasedCount > 0 && (
        <details class="leased" open={leasedCount <= 10}>
          <summary>Left alone because of a lease: {plural(leasedCount, "key")}</summary>
          <ul class="path">
            {leasedKeys.map((key) => (
              <li key={key}>
                <Name bytes={key} />
              </li>
            ))}
          </ul>
          {leasedCount > leasedKeys.length && <p class="faint">The first {leasedKeys.length} are listed.</p>}
        </details>
      )}
    </>
  );
}

/** The box in which many changes are reviewed and confirmed. Its action first compares, and then writes. */
import { useSignal } from "@preact/signals";
import type { ComponentChildren } from "preact";
import { useId, useLayoutEffect, useRef } from "preact/hooks";
import type { Action } from "../action";
import { isEditing } from "../cluster";
import { count, plural } from "../format";
import { ActionStatus } from "./action";
import { ChangeList, type ShownChange } from "./change";

/** The number of changes that a review lists at first, and that each click adds. */
const CHANGES_SHOWN = 100;

export function ReviewedChanges({ changes }: { changes: ShownChange[] }) {
  const shown = useSignal(CHANGES_SHOWN);
  return (
    <>
      <ChangeList changes={changes.slice(0, shown.value)} hasKeys isReview />
      {changes.length > shown.value && (
        <p class="faint repeats">
          The first {count(shown.value)} of {plural(changes.length, "key")} are listed.{" "}
          <button type="button" class="quiet" onClick={() => (shown.value += CHANGES_SHOWN)}>
            More keys
          </button>
        </p>
      )}
    </>
  );
}

interface ReviewProps {
  title: string;
  action: Action;
  /** The button that applies what is shown, if there is anything to apply. */
  confirmation: { text: string; act: () => void } | undefined;
  /** Compares again, after a failure. Undefined if that cannot help. */
  review: (() => void) | undefined;
  /** Ends a write of several steps early. */
  stop?: () => void;
  close: () => void;
  children: ComponentChildren;
}

export function ReviewBox({ title, action, confirmation, review, stop, close, children }: ReviewProps) {
  const { state } = action.outcome.value;
  const isWriting = action.isBusy && action.isWrite;
  const id = useId();
  // Each step removes the button that was pressed, so the box takes the focus.
  const box = useRef<HTMLDivElement>(null);
  useLayoutEffect(() => box.current?.focus(), [state]);
  const dismiss = () => {
    action.dismiss();
    close();
  };
  const onKeyDown = (event: KeyboardEvent) => event.key === "Escape" && !isWriting && dismiss();
  return (
    <div
      class={action.isWrite ? "review" : "review planned"}
      role="dialog"
      aria-labelledby={id}
      tabIndex={-1}
      ref={box}
      onKeyDown={onKeyDown}
    >
      <h3 id={id}>{title}</h3>
      <ActionStatus of={action} />
      {children}
      <p class="buttons">
        {confirmation && !action.isBusy && (
          <button type="button" class="danger" disabled={!isEditing.value} onClick={confirmation.act}>
            {confirmation.text}
          </button>
        )}
        {review && (state === "refused" || state === "unknown") && (
          <button type="button" onClick={review}>
            Review again
          </button>
        )}
        {isWriting && stop && (
          <button type="button" onClick={stop}>
            Stop
          </button>
        )}
        {!isWriting && (
          <button type="button" onClick={dismiss}>
            {confirmation || action.isBusy ? "Cancel" : "Close"}
          </button>
        )}
      </p>
    </div>
  );
}

/** Buttons that act, the question before an action, and its outcome. */
import { signal } from "@preact/signals";
import { useEffect, useLayoutEffect, useMemo, useRef } from "preact/hooks";
import { Action, orphans, type Task, writesUnderWay } from "../action";
import { type Draft, discardDrafts, drafts, setDraft, unsaved } from "../drafts";
import { answer, asked } from "../question";

/** How long the tray shows that an action is done. Other outcomes stay until they are dismissed. */
const DONE_SHOWN_MS = 6000;

/** An action of this view: an existing one, that of an id, or a new one. Show its outcome with an `ActionStatus`. */
export function useAction(which?: Action | string): Action {
  const action = useMemo(
    () => (typeof which === "string" ? Action.of(which) : (which ?? new Action())),
    [which],
  );
  useLayoutEffect(() => {
    action.attach();
    return () => action.detach();
  }, [action]);
  return action;
}

export function ActionStatus({ of }: { of: Action }) {
  const { state, text } = of.outcome.value;
  return (
    <p role="status" class={`outcome ${state}`}>
      {text}
    </p>
  );
}

interface ButtonProps {
  /** Tells this button from the others with the same text. */
  subject: string;
  text: string;
  /** Called at the click. The task keeps what the page showed then, however long its question stays open. */
  task: () => Task;
  class?: string;
}

/** A button with its own action and the outcome of that. */
export function ActionButton({ subject, text, task, class: style }: ButtonProps) {
  const action = useAction(`${text} ${subject}`);
  return (
    <div class="action">
      <button type="button" class={style} disabled={action.isBusy} onClick={() => action.run(task())}>
        {text}
      </button>
      <ActionStatus of={action} />
    </div>
  );
}

/** The open question. *Cancel* has the focus, so that a repeated Enter changes nothing. */
export function QuestionDialog() {
  const question = asked.value;
  const dialog = useRef<HTMLDialogElement>(null);
  const cancel = useRef<HTMLButtonElement>(null);
  useLayoutEffect(() => {
    if (question) {
      dialog.current?.showModal();
      cancel.current?.focus();
    }
  }, [question]);
  useLayoutEffect(() => () => answer(false), []);
  if (!question) {
    return null;
  }
  const close = (isAgreed: boolean) => {
    // This returns the focus to the button that has led to the question.
    dialog.current?.close();
    answer(isAgreed);
  };
  return (
    <dialog
      ref={dialog}
      class="panel question"
      role="alertdialog"
      aria-labelledby="question"
      onCancel={() => close(false)}
    >
      <h2 id="question">{question.title}</h2>
      {question.details && <div class="details">{question.details}</div>}
      <p class="buttons">
        <button type="button" ref={cancel} onClick={() => close(false)}>
          Cancel
        </button>
        <button type="button" class="danger" onClick={() => close(true)}>
          {question.verb}
        </button>
      </p>
    </dialog>
  );
}

/** The ids of the forms that are on the page. */
const shownForms = signal<string[]>([]);

/** The draft of the form `id`. While the form is not on the page, the tray leads back to it. */
export function useDraft<Fields>(id: string): Draft<Fields> | undefined {
  useLayoutEffect(() => {
    shownForms.value = [...shownForms.peek(), id];
    return () => {
      shownForms.value = shownForms.peek().filter((it) => it !== id);
      // An untouched draft would only bring back an old value later.
      if (drafts.peek().get(id)?.isChanged === false) {
        setDraft(id, undefined);
      }
    };
  }, [id]);
  return drafts.value.get(id) as Draft<Fields> | undefined;
}

function Orphan({ action }: { action: Action }) {
  const { state } = action.outcome.value;
  useEffect(() => {
    const timer = state === "done" ? setTimeout(() => action.leaveOrphans(), DONE_SHOWN_MS) : undefined;
    return () => clearTimeout(timer);
  }, [state]);
  return (
    <li class="panel">
      <div>
        <strong>{action.name}</strong>
        <ActionStatus of={action} />
      </div>
      <button type="button" class="quiet" disabled={action.isBusy} onClick={() => action.leaveOrphans()}>
        Dismiss
      </button>
    </li>
  );
}

/** The outcomes and the drafts whose views are no longer on the page. */
export function Tray({ resume }: { resume: (draft: Draft) => void }) {
  const hidden = unsaved.value.filter(([id]) => !shownForms.value.includes(id));
  if (orphans.value.length + hidden.length === 0) {
    return null;
  }
  return (
    <ul class="tray" aria-label="Outcomes and drafts">
      {orphans.value.map((action) => (
        <Orphan key={action} action={action} />
      ))}
      {hidden.map(([id, draft]) => (
        <li key={id} class="panel">
          <div>
            <strong>Unsaved changes</strong> to {draft.name}
          </div>
          <button type="button" class="quiet" onClick={() => resume(draft)}>
            Continue
          </button>
          <button type="button" class="quiet" onClick={() => discardDrafts([id])}>
            Discard
          </button>
        </li>
      ))}
    </ul>
  );
}

/** Installs the guards against slips that concern the whole page. */
export function guardPage(): void {
  // The second half of a double click would hit whatever the first one has put under the pointer. Buttons that are
  // meant to be pressed in quick succession are inside an element of the class `repeats`.
  let isButtonPressed = false;
  const dropRepetition = (event: MouseEvent) => {
    if (event.detail <= 1) {
      isButtonPressed = (event.target as Element).closest("button:not(.repeats *)") !== null;
    } else if (isButtonPressed) {
      event.preventDefault();
      event.stopPropagation();
    }
  };
  addEventListener("mousedown", dropRepetition, { capture: true });
  addEventListener("click", dropRepetition, { capture: true });
  addEventListener("hashchange", () => answer(false));
  addEventListener("beforeunload", (event) => {
    if (unsaved.peek().length + writesUnderWay.peek() > 0) {
      event.preventDefault();
    }
  });
}

/** The forms and buttons that edit, delete, restore and create a key. */
import { useSignal } from "@preact/signals";
import { useLayoutEffect, useMemo, useRef } from "preact/hooks";
import type { Action, Task } from "../action";
import type { Pair } from "../api";
import {
  abbreviated,
  type Bytes,
  EMPTY,
  fieldText,
  fromText,
  keyCommand,
  readableText,
  toText,
} from "../bytes";
import { discardDrafts, setDraft } from "../drafts";
import { count, sentence } from "../format";
import type { Question } from "../question";
import { address } from "../route";
import { brokenJson } from "../values";
import { Outdated, write } from "../writes";
import { ActionStatus, useAction, useDraft } from "./action";
import { Command } from "./parts";
import { RolloutLinks } from "./rollout";
import { Difference, Value } from "./value";

/** The outcome of a write of `name`, with links to the rollouts that it has started. */
function Result({ action, name }: { action: Action; name: Bytes }) {
  const written = useMemo(() => [{ key: name }], [name, action.outcome.value]);
  return (
    <>
      <ActionStatus of={action} />
      {action.outcome.value.state === "done" && <RolloutLinks written={written} />}
    </>
  );
}

function deletion(pair: Pair): Task {
  const name = `Delete ${abbreviated(pair.key)}`;
  const title = `${name}, as it is at revision ${count(pair.modRevision)}?`;
  return {
    name,
    question: { title, details: <Value value={pair.value} />, verb: "Delete" },
    work: () => write(pair.key, pair, undefined, "Deleted."),
  };
}

/** Says what it means to create a key again that had the lease `id`. */
function LostLease({ id }: { id: string }) {
  return (
    <p class="error">
      The key had lease {id}. The new one has none, so it never expires. If it belongs to a lock or an
      election, it blocks that until you delete it.
    </p>
  );
}

function restoration({ key, value, lease }: Pair): Task {
  const name = `Restore ${abbreviated(key)}`;
  const question = {
    title: `${name} without its lease?`,
    details: <LostLease id={lease} />,
    verb: "Restore",
  };
  return {
    name,
    question: lease ? question : undefined,
    work: () => write(key, undefined, value, "Restored."),
  };
}

/** What the user is writing, and the state of the key that it is based on. */
interface Edit {
  text: string;
  /** The line ending of the value. */
  lineEnd: string;
  /** The value when editing began, and its text in the field. */
  original: { value: Bytes; text: string };
  /** Undefined if the key did not exist. It never advances: only a question can replace a later version. */
  base: Pair | undefined;
}

const formId = (name: Bytes): string => `edit ${name}`;

function keep(name: Bytes, fields: Edit): void {
  const isChanged = fields.text !== fields.original.text;
  setDraft(formId(name), { name: abbreviated(name), address: address("key", name), isChanged, fields });
}

function jsonQuestion(name: Bytes, before: Bytes, value: Bytes): Question | undefined {
  const error = brokenJson(before, value);
  const title = `The old value is JSON, but the new one is not. Save ${abbreviated(name)} anyway?`;
  return error === undefined
    ? undefined
    : { title, details: <p>{sentence(readableText(error))}</p>, verb: "Save anyway" };
}

function conflictQuestion(
  name: Bytes,
  value: Bytes,
  base: Pair | undefined,
  theirs: Pair | undefined,
): Question {
  if (theirs === undefined) {
    const title = `${abbreviated(name)} no longer exists. Create it again?`;
    const details = (
      <>
        {base?.lease && <LostLease id={base.lease} />}
        <Value value={value} />
      </>
    );
    return { title, details, verb: "Create again" };
  }
  const details = (
    <>
      <p>
        The key has changed since you began to edit it. Your value differs from the current one like this:
      </p>
      <Difference before={theirs.value} after={value} />
      {brokenJson(theirs.value, value) && <p class="error">The current value is JSON, but yours is not.</p>}
      {theirs.lease && theirs.lease !== base?.lease && (
        <p class="error">The key now has lease {theirs.lease}, so your value is deleted when that ends.</p>
      )}
    </>
  );
  const title = `Overwrite revision ${count(theirs.modRevision)} of ${abbreviated(name)}?`;
  return { title, details, verb: "Save mine instead" };
}

/** Saves a draft. After a conflict, it asks whether to replace the version that has caused it. */
async function save(action: Action, name: Bytes, { text, lineEnd, original, base }: Edit): Promise<void> {
  const value = fromText(text.replaceAll("\n", lineEnd));
  let attempt = { base, question: jsonQuestion(name, original.value, value) };
  for (;;) {
    const current = attempt;
    const work = async () => {
      const done = await write(name, current.base, value, "Saved.").catch((error) => {
        if (error instanceof Outdated) {
          attempt = { base: error.theirs, question: conflictQuestion(name, value, base, error.theirs) };
        }
        throw error;
      });
      setDraft(formId(name), undefined);
      return done;
    };
    await action.run({ name: `Save ${abbreviated(name)}`, question: current.question, work });
    if (attempt === current || action.isDetached) {
      return;
    }
  }
}

function EditForm({ name, edit, action }: { name: Bytes; edit: Edit; action: Action }) {
  const field = useRef<HTMLTextAreaElement>(null);
  useLayoutEffect(() => field.current?.focus(), []);
  const submit = (event: SubmitEvent) => {
    event.preventDefault();
    save(action, name, edit);
  };
  return (
    <form onSubmit={submit}>
      <label>
        New value
        <textarea
          ref={field}
          rows={8}
          spellcheck={false}
          readOnly={action.isBusy}
          value={edit.text}
          onInput={(event) => keep(name, { ...edit, text: event.currentTarget.value })}
        />
      </label>
      <p class="buttons">
        <button type="submit" disabled={action.isBusy}>
          Save
        </button>
        <button type="button" disabled={action.isBusy} onClick={() => discardDrafts([formId(name)])}>
          Cancel
        </button>
      </p>
    </form>
  );
}

interface ButtonsProps {
  /** The version on the page: the current one, or the last one of a deleted key. */
  shown: Pair;
  /** The key as it is now; undefined if it is gone. */
  current: Pair | undefined;
  action: Action;
}

function KeyButtons({ shown, current, action }: ButtonsProps) {
  const { key, value } = shown;
  const text = toText(value);
  const field = text === undefined ? undefined : fieldText(text);
  const begin = () => {
    if (field) {
      action.dismiss();
      keep(key, { ...field, original: { value, text: field.text }, base: current });
    }
  };
  const put = keyCommand("put", key);
  return (
    <>
      <p class="buttons">
        <button type="button" disabled={!field || action.isBusy} onClick={begin}>
          Edit
        </button>
        <button
          key={current ? "delete" : "restore"}
          type="button"
          disabled={action.isBusy}
          onClick={() => action.run(current ? deletion(current) : restoration(shown))}
        >
          {current ? "Delete" : "Restore this version"}
        </button>
      </p>
      {!field && (
        <p class="faint">
          This value cannot be edited here:{" "}
          {text === undefined ? "it is not UTF-8" : "a text field would change its line endings"}. Import a
          new one{put && ", or run "}
          <Command text={put && `${put} < FILE`} />
        </p>
      )}
    </>
  );
}

export function EditKey({
  name,
  shown,
  current,
}: {
  name: Bytes;
  shown: Pair | undefined;
  current: Pair | undefined;
}) {
  const action = useAction(formId(name));
  const edit = useDraft<Edit>(formId(name))?.fields;
  return (
    <div class="edit">
      {edit ? (
        <EditForm {...{ name, edit, action }} />
      ) : (
        shown && <KeyButtons {...{ shown, current, action }} />
      )}
      <Result action={action} name={name} />
    </div>
  );
}

const NEW_KEY = "new key";

interface NewFields {
  key: string;
  value: string;
}

/** A form that creates a key. */
export function NewKey({ created }: { created: (key: Bytes) => void }) {
  const action = useAction(NEW_KEY);
  const draft = useDraft<NewFields>(NEW_KEY);
  const fields = draft?.fields ?? { key: "", value: "" };
  const isOpen = useSignal(draft?.isChanged ?? false);
  const sent = useSignal(EMPTY);
  const type = (change: Partial<NewFields>) => {
    const next = { ...fields, ...change };
    action.dismiss();
    setDraft(NEW_KEY, {
      name: "a new key",
      address: "#/keys",
      isChanged: next.key + next.value !== "",
      fields: next,
    });
  };
  const submit = async (event: SubmitEvent) => {
    event.preventDefault();
    const key = fromText(fields.key);
    sent.value = key;
    const work = () => write(key, undefined, fromText(fields.value), "Created.");
    if (await action.run({ name: `Create ${abbreviated(key)}`, work })) {
      setDraft(NEW_KEY, undefined);
      if (!action.isDetached) {
        created(key);
      }
    }
  };
  const shared = { readOnly: action.isBusy, spellcheck: false };
  return (
    <details class="new" open={isOpen.value} onToggle={(event) => (isOpen.value = event.currentTarget.open)}>
      <summary>Create a key</summary>
      <form onSubmit={submit}>
        <label>
          New key{" "}
          <input
            required
            autocomplete="off"
            autocapitalize="none"
            value={fields.key}
            onInput={(event) => type({ key: event.currentTarget.value })}
            {...shared}
          />
        </label>
        <label>
          Value{" "}
          <textarea
            rows={3}
            value={fields.value}
            onInput={(event) => type({ value: event.currentTarget.value })}
            {...shared}
          />
        </label>
        <button type="submit" disabled={action.isBusy}>
          Create
        </button>
        <Result action={action} name={sent.value} />
      </form>
    </details>
  );
}

/** Edits keys. Each write is conditional on the revision that the user has seen, so no concurrent change is lost. */
import { useSignal } from "@preact/signals";
import { useEffect, useRef } from "preact/hooks";
import { change, messageOf, type Pair, read } from "../api";
import { abbreviated, type Bytes, EMPTY, fieldText, fromText, readableText, toText } from "../bytes";
import { sentence } from "../format";
import { brokenJson, SHOWN_MAX } from "../values";
import { RolloutLinks } from "./rollout";
import { Difference } from "./value";

const CONFLICT = "Another client has changed the key meanwhile. Nothing was saved.";

interface CarefulProps {
  text: string;
  question: string;
  act: () => void;
}

/** A button that asks for confirmation before it acts. */
export function Careful({ text, question, act }: CarefulProps) {
  const isAsking = useSignal(false);
  const answer = (isSure: boolean) => {
    isAsking.value = false;
    if (isSure) {
      act();
    }
  };
  return isAsking.value ? (
    <Question text={text} question={question} answer={answer} />
  ) : (
    <button type="button" onClick={() => (isAsking.value = true)}>
      {text}
    </button>
  );
}

function Question({
  text,
  question,
  answer,
}: Omit<CarefulProps, "act"> & { answer: (isSure: boolean) => void }) {
  const cancel = useRef<HTMLButtonElement>(null);
  useEffect(() => cancel.current?.focus(), []);
  return (
    <div class="question" role="alertdialog" aria-label={question}>
      <p>{question}</p>
      <button type="button" class="danger" onClick={() => answer(true)}>
        {text}
      </button>{" "}
      <button type="button" ref={cancel} onClick={() => answer(false)}>
        Cancel
      </button>
    </div>
  );
}

interface EditProps {
  name: Bytes;
  /** The current version, or the last one of a deleted key. */
  pair: Pair;
  /** The key as it is now; undefined if it is gone. */
  newest: Pair | undefined;
}

/** What the user is writing, and the state of the key that it is based on. */
interface Draft {
  text: string;
  /** The line ending of the value. */
  lineEnd: string;
  /** The value when editing began. */
  original: Bytes;
  base: Pair | undefined;
  /** The concurrent change that made saving fail. */
  theirs?: Pair | undefined;
}

export function EditKey({ name, pair, newest }: EditProps) {
  const draft = useSignal<Draft | undefined>(undefined);
  const message = useSignal("");
  const written = useSignal<{ key: Bytes }[] | undefined>(undefined);
  const text = pair.value.length <= SHOWN_MAX ? toText(pair.value) : undefined;
  const field = text === undefined ? undefined : fieldText(text);

  const save = async (value: Bytes | undefined, base: Pair | undefined) => {
    written.value = undefined;
    try {
      const seen = base?.modRevision ?? 0;
      const isSaved = await change({ key: name, value, seen, keepsLease: Boolean(base?.lease) });
      message.value = isSaved ? (value === undefined ? "Deleted." : "Saved.") : CONFLICT;
      if (isSaved) {
        draft.value = undefined;
        written.value = [{ key: name }];
      } else if (draft.value) {
        const theirs = await read(name);
        draft.value = { ...draft.value, base: theirs, theirs };
      }
    } catch (error) {
      message.value = messageOf(error);
    }
  };
  return (
    <div class="edit">
      {draft.value ? (
        <DraftForm draft={draft.value} change={(next) => (draft.value = next)} save={save} />
      ) : (
        <p class="buttons">
          {field && (
            <button
              type="button"
              onClick={() => (draft.value = { ...field, original: pair.value, base: newest })}
            >
              Edit
            </button>
          )}
          {!newest && (
            <button type="button" onClick={() => save(pair.value, newest)}>
              Restore this version
            </button>
          )}
          {newest && (
            <Careful
              text="Delete"
              question={`Delete ${abbreviated(name)}?`}
              act={() => save(undefined, newest)}
            />
          )}
        </p>
      )}
      <p role="status">{message.value}</p>
      {written.value && <RolloutLinks written={written.value} />}
    </div>
  );
}

interface DraftProps {
  draft: Draft;
  change: (draft: Draft | undefined) => void;
  save: (value: Bytes, base: Pair | undefined) => void;
}

function DraftForm({ draft, change, save }: DraftProps) {
  const field = useRef<HTMLTextAreaElement>(null);
  useEffect(() => field.current?.focus(), []);
  const value = fromText(draft.text.replaceAll("\n", draft.lineEnd));
  const jsonError = useSignal<string | undefined>(undefined);
  const submit = (event: SubmitEvent) => {
    event.preventDefault();
    jsonError.value = brokenJson(draft.original, value) ?? brokenJson(draft.base?.value ?? EMPTY, value);
    if (jsonError.value === undefined) {
      save(value, draft.base);
    }
  };
  const answer = (isSure: boolean) => {
    jsonError.value = undefined;
    field.current?.focus();
    if (isSure) {
      save(value, draft.base);
    }
  };
  const edit = (text: string) => {
    jsonError.value = undefined;
    change({ ...draft, text });
  };
  return (
    <form onSubmit={submit}>
      <label>
        New value
        <textarea
          ref={field}
          rows={8}
          spellcheck={false}
          value={draft.text}
          onInput={(event) => edit(event.currentTarget.value)}
        />
      </label>
      {draft.theirs && (
        <>
          <p>Your changes to the current value:</p>
          <Difference before={draft.theirs.value} after={value} />
        </>
      )}
      {jsonError.value === undefined ? (
        <p class="buttons">
          <button type="submit">{draft.theirs ? "Save mine instead" : "Save"}</button>
          <button type="button" onClick={() => change(undefined)}>
            Cancel
          </button>
        </p>
      ) : (
        <Question
          text="Save anyway"
          question={`The old value is JSON, but the new one is not. ${sentence(readableText(jsonError.value))}`}
          answer={answer}
        />
      )}
    </form>
  );
}

/** A form that creates a key. */
export function NewKey({ created }: { created: (key: Bytes) => void }) {
  const message = useSignal("");
  const written = useSignal<{ key: Bytes }[] | undefined>(undefined);
  const submit = async (event: SubmitEvent) => {
    event.preventDefault();
    const form = event.target as HTMLFormElement;
    const fields = new FormData(form);
    const [key, value] = [
      fromText(String(fields.get("key"))),
      fromText(String(fields.get("value")).replaceAll("\r\n", "\n")),
    ];
    written.value = undefined;
    try {
      const isSaved = key !== EMPTY && (await change({ key, value, seen: 0, keepsLease: false }));
      message.value = isSaved ? "Created." : "The key already exists.";
      if (isSaved) {
        form.reset();
        written.value = [{ key }];
        created(key);
      }
    } catch (error) {
      message.value = messageOf(error);
    }
  };
  return (
    <details class="new">
      <summary>Create a key</summary>
      <form onSubmit={submit}>
        <label>
          New key <input name="key" required autocomplete="off" spellcheck={false} />
        </label>
        <label>
          Value <textarea name="value" rows={3} spellcheck={false} />
        </label>
        <button type="submit">Create</button>
        <span role="status">{message.value}</span>
        {written.value && <RolloutLinks written={written.value} />}
      </form>
    </details>
  );
}

/**
 * What the user has typed and not saved. Drafts are kept apart from their forms, so that they outlast a visit to
 * another key or page, and an expired session.
 */
import { computed, signal } from "@preact/signals";
import { onOtherUser } from "./cluster";
import { ask } from "./question";

export interface Draft<Fields = unknown> {
  /** What it is a draft of, such as the name of a key. */
  name: string;
  /** The address of its form. */
  address: string;
  /** Whether there is anything to lose. */
  isChanged: boolean;
  fields: Fields;
}

/** The drafts, by the ids of their forms. */
export const drafts = signal(new Map<string, Draft>());

export const unsaved = computed(() => [...drafts.value].filter(([, draft]) => draft.isChanged));

/** Replaces the draft of the form `id`, or removes it. */
export function setDraft(id: string, draft: Draft | undefined): void {
  const all = new Map(drafts.peek());
  if (draft) {
    all.set(id, draft);
  } else {
    all.delete(id);
  }
  drafts.value = all;
}

/** Discards the drafts of `ids`, or all of them. Asks first if anything would be lost. Returns whether they are gone. */
export async function discardDrafts(ids = [...drafts.peek().keys()]): Promise<boolean> {
  const names = unsaved.peek().flatMap(([id, { name }]) => (ids.includes(id) ? [name] : []));
  const title = `Discard your unsaved changes to ${names.join(", ")}?`;
  if (names.length > 0 && !(await ask({ title, verb: "Discard" }))) {
    return false;
  }
  for (const id of ids) {
    setDraft(id, undefined);
  }
  return true;
}

onOtherUser(() => {
  drafts.value = new Map();
});

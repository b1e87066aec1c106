/** The question that the user has to answer before the page does something that cannot be taken back. */
import { signal } from "@preact/signals";
import type { ComponentChildren } from "preact";
import { onOtherUser } from "./cluster";

export interface Question {
  /** Names the object, and the revision or lease that the answer is about: "Delete /app/a at revision 7?" */
  title: string;
  /** The consequences, or the values concerned. */
  details?: ComponentChildren;
  /** The text of the button that agrees. */
  verb: string;
}

/** The open question. It is apart from the views, so it stays as it was asked, however their data changes. */
export const asked = signal<(Question & { resolve: (isAgreed: boolean) => void }) | undefined>(undefined);

/** Closes the open question, if there is one. */
export function answer(isAgreed: boolean): void {
  const question = asked.peek();
  asked.value = undefined;
  question?.resolve(isAgreed);
}

// Another tab can change the user.
onOtherUser(() => answer(false));

/** Whether the user agrees. While another question is open the answer is no, so that it cannot take that one's click. */
export function ask(question: Question): Promise<boolean> {
  if (asked.peek()) {
    return Promise.resolve(false);
  }
  return new Promise((resolve) => {
    asked.value = { ...question, resolve };
  });
}

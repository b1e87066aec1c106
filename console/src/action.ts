/** Something that the user has asked for: it is sent once, and its outcome is always shown. */
import { signal } from "@preact/signals";
import { isRefusal, messageOf } from "./api";
import { onOtherUser } from "./cluster";
import { sentence } from "./format";
import { ask, type Question } from "./question";

/** A task is made when its button is pressed, from what the page shows at that moment. It looks up nothing later. */
export interface Task {
  /** What is done to which object, such as "Revoke lease 1f". It labels an outcome whose view is gone. */
  name: string;
  /** Asked first. */
  question?: Question | undefined;
  /** Returns the sentence that says what was done. May throw a `Failure` to word its own. */
  work: (progress: (text: string) => void) => Promise<string>;
  /** Whether the task changes no data, so that every failure is a refusal. */
  isHarmless?: boolean;
}

export interface Outcome {
  state: "idle" | "busy" | "done" | "refused" | "unknown";
  text: string;
}

/** A failure whose message is the whole report. It is shown as it is. */
export class Failure extends Error {
  constructor(
    readonly state: "refused" | "unknown",
    text: string,
  ) {
    super(text);
  }
}

const IDLE: Outcome = { state: "idle", text: "" };

function outcomeOf(error: unknown, { isHarmless }: Task): Outcome {
  if (error instanceof Failure) {
    return { state: error.state, text: error.message };
  }
  const reason = sentence(messageOf(error));
  if (isHarmless) {
    return { state: "refused", text: reason };
  }
  return isRefusal(error)
    ? { state: "refused", text: `Refused: ${reason} Nothing was changed.` }
    : { state: "unknown", text: `The outcome is unknown: this may or may not take effect. ${reason}` };
}

/** The actions whose views are gone, and whose outcomes the user may not have seen. */
export const orphans = signal<Action[]>([]);

onOtherUser(() => {
  orphans.value = [];
});

/** The number of actions that are under way and may change data. */
export const writesUnderWay = signal(0);

/** An outcome counts as seen once it has been shown for this long. */
const SEEN_MS = 3000;

export class Action {
  readonly outcome = signal(IDLE);
  /** The name of the last task. */
  name = "";
  /** Whether the last task may change data. */
  isWrite = false;
  private endedAt = 0;
  /** Whether the view of the action is gone. */
  isDetached = false;

  /** `id` names the control that starts the action, such as the form of one key. */
  constructor(readonly id?: string) {}

  /** The action of the control `id`. A view that is shown again continues the one that it has left behind. */
  static of(id: string): Action {
    return orphans.peek().find((it) => it.id === id) ?? new Action(id);
  }

  get isBusy(): boolean {
    return this.outcome.value.state === "busy";
  }

  /** Runs `task`, unless another one is under way or the user declines. Returns whether it was done. */
  async run(task: Task): Promise<boolean> {
    if (this.isBusy || (task.question && !(await ask(task.question)))) {
      return false;
    }
    const progress = (text: string) => {
      this.outcome.value = { state: "busy", text };
    };
    this.name = task.name;
    this.isWrite = !task.isHarmless;
    progress("Waiting for the member…");
    writesUnderWay.value += Number(this.isWrite);
    if (this.isDetached) {
      // The view has gone while the question was open.
      this.detach();
    }
    try {
      this.outcome.value = { state: "done", text: await task.work(progress) };
    } catch (error) {
      this.outcome.value = outcomeOf(error, task);
    }
    writesUnderWay.value -= Number(this.isWrite);
    this.endedAt = performance.now();
    return this.outcome.value.state === "done";
  }

  /** Called when the view of the action is gone. The outcome of a write is then shown among the `orphans`. */
  detach(): void {
    this.isDetached = true;
    const { state } = this.outcome.peek();
    const isUnseen = state === "busy" || (state !== "idle" && performance.now() - this.endedAt < SEEN_MS);
    if (this.isWrite && isUnseen && !orphans.peek().includes(this)) {
      orphans.value = [...orphans.peek(), this];
    }
  }

  /** Called when a view shows the action. */
  attach(): void {
    this.isDetached = false;
    this.leaveOrphans();
  }

  leaveOrphans(): void {
    orphans.value = orphans.peek().filter((it) => it !== this);
  }

  /** Clears the outcome, which would be mistaken for that of the user's next step. */
  dismiss(): void {
    if (!this.isBusy) {
      this.outcome.value = IDLE;
      this.leaveOrphans();
    }
  }
}

/** Moves the page to another member when the one that serves it stops responding. */
import { effect, signal } from "@preact/signals";
import { writesUnderWay } from "./action";
import { failures, isEditing, overview } from "./cluster";
import { unsaved } from "./drafts";
import { addressAt } from "./session";

export const moving = signal(false);

const FAILURES_MAX = 3;
const TIMEOUT_MS = 1500;

/** Browsers do not let this page read a response of another member, but they tell it whether they have blocked one. */
async function probe(url: string): Promise<"passed" | "failed" | "late"> {
  const signal = AbortSignal.timeout(TIMEOUT_MS);
  try {
    await fetch(url, { mode: "no-cors", cache: "no-store", signal });
    return "passed";
  } catch {
    return signal.aborted ? "late" : "failed";
  }
}

/**
 * Whether the member at `url` has a console; undefined if it does not respond. The files of a console forbid other
 * origins to load them, so the browser blocks them. The "404 page not found" of a member without one passes.
 */
export async function hasConsole(url: string): Promise<boolean | undefined> {
  const icon = await probe(`${url}/console/icon.svg`);
  if (icon === "passed") {
    return false;
  }
  // A request also fails if the member is down.
  return icon === "failed" && (await probe(`${url}/version`)) === "passed" ? true : undefined;
}

/** A move loses what the user has typed, and the outcome of what was sent. */
const mayMove = (): boolean =>
  failures.value >= FAILURES_MAX && !isEditing.value && unsaved.value.length + writesUnderWay.value === 0;

async function move(): Promise<void> {
  const found = overview.value;
  const others = found?.members.filter((member) => member.id !== found.member_id) ?? [];
  for (const url of others.flatMap((member) => member.client_urls)) {
    if ((await hasConsole(url)) && mayMove()) {
      location.assign(addressAt(url));
      return;
    }
  }
}

/** Moves the page after a few failures. Each further one starts another attempt. */
export function followCluster(): void {
  effect(() => {
    if (mayMove() && !moving.peek()) {
      moving.value = true;
      move().finally(() => {
        moving.value = false;
      });
    }
  });
}

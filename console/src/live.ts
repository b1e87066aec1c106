/** Watches the keys of a tree. If they change too fast, the tree is reloaded every few seconds instead. */
import { signal } from "@preact/signals";
import { pair } from "./api";
import { toBase64 } from "./bytes";
import type { KeyEvent, KeyTree } from "./tree";

/** Whether changes are shown at once, every few seconds, or not at all because the member does not respond. */
export const liveness = signal<"live" | "busy" | "off">("off");

const BYTES_MAX_PER_SECOND = 1_000_000;
/** The pause before the next watch. */
const PAUSE_MS = { live: 0, busy: 5000, off: 1000 };

interface Line {
  result?: {
    created?: boolean;
    canceled?: boolean;
    events?: { type?: "DELETE"; kv?: Parameters<typeof pair>[0] }[];
  };
  error?: { message?: string };
}

/** The messages of a stream, in batches as they arrive, with the length of each batch. */
async function* messages(
  body: ReadableStream<Uint8Array>,
): AsyncGenerator<{ lines: Line[]; length: number }> {
  const reader = body.getReader();
  const decoder = new TextDecoder();
  let rest = "";
  for (;;) {
    const { done, value } = await reader.read();
    if (done) {
      return;
    }
    const parts = (rest + decoder.decode(value, { stream: true })).split("\n");
    rest = parts.pop() ?? "";
    yield {
      lines: parts.filter((it) => it !== "").map((it) => JSON.parse(it) as Line),
      length: value.length,
    };
  }
}

function eventsOf(lines: Line[]): KeyEvent[] {
  const events = lines.flatMap((line) => line.result?.events ?? []);
  return events.map((event) => ({
    type: event.type === "DELETE" ? "delete" : "put",
    pair: pair(event.kv ?? {}),
  }));
}

/** The requests that create watches: from the revision of `tree`, or from now if no folder has been opened yet. */
export function creations(tree: KeyTree): string {
  const start = tree.revision === 0 ? {} : { start_revision: String(tree.revision + 1) };
  const requests = tree.roots.map((root) => {
    const range = { key: toBase64(root.start), range_end: toBase64(root.end) };
    return JSON.stringify({ create_request: { ...range, ...start } });
  });
  return requests.join("\n");
}

/** Applies changes to `tree` until the watch ends. Returns whether to reload the tree before the next watch. */
async function watch(tree: KeyTree, stop: AbortSignal): Promise<boolean> {
  const wasRead = tree.revision !== 0;
  const own = new AbortController();
  const signal = AbortSignal.any([stop, own.signal]);
  const response = await fetch("api/v3/watch", { method: "POST", body: creations(tree), signal });
  if (!response.ok || response.body === null) {
    return false;
  }
  let [second, bytes] = [0, 0];
  for await (const { lines, length } of messages(response.body)) {
    const now = Math.floor(performance.now() / 1000);
    [second, bytes] = [now, now === second ? bytes + length : length];
    const isBusy = bytes > BYTES_MAX_PER_SECOND;
    // A folder that was opened while the watch was being created may lack changes.
    const isLate = !wasRead && tree.revision !== 0 && lines.some((line) => line.result?.created);
    // The member canceled the watch, most likely because its start revision was compacted.
    const isOver = lines.some((line) => line.error !== undefined || line.result?.canceled);
    if (isBusy || isLate || isOver) {
      own.abort();
      liveness.value = isBusy ? "busy" : "off";
      return true;
    }
    liveness.value = "live";
    const events = eventsOf(lines);
    if (events.length > 0) {
      tree.apply(events);
    }
  }
  return false;
}

/**
 * Keeps `tree` current until `stop`. A watch continues where the last one ended. A hidden page watches nothing, because
 * browsers allow few connections to a host.
 */
export async function keepCurrent(tree: KeyTree, stop: AbortSignal): Promise<void> {
  while (!stop.aborted) {
    const hidden = new AbortController();
    const hide = () => document.hidden && hidden.abort();
    document.addEventListener("visibilitychange", hide);
    try {
      if (!document.hidden && (await watch(tree, AbortSignal.any([stop, hidden.signal])))) {
        await tree.refresh();
      } else {
        liveness.value = "off";
      }
    } catch {
      // The member is unreachable, or the page is hidden. The loop tries again.
      liveness.value = "off";
    }
    document.removeEventListener("visibilitychange", hide);
    await new Promise((resolve) => setTimeout(resolve, PAUSE_MS[liveness.value]));
  }
}

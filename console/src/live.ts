/** Keeps a tree of keys current with a watch. Without one, the tree is reloaded every few seconds. */
import { signal } from "@preact/signals";
import { readableRoots } from "./access";
import { pair } from "./api";
import { toBase64 } from "./bytes";
import { user } from "./cluster";
import { after, Loader } from "./loader";
import { type Folder, type KeyEvent, KeyTree } from "./tree";

/** Whether changes are shown at once, or every few seconds because there are too many or the watch has failed. */
export type Liveness = "live" | "busy" | "off";

const BYTES_MAX_PER_SECOND = 1_000_000;

/** The pause between the end of a watch and the reload. It is longer for a tree that takes long to load. */
const PAUSE_MS = { busy: 5000, off: 1000 };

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

/** Applies changes to `tree` until the watch ends, and returns why it has. */
async function watch(tree: KeyTree, signal: AbortSignal, onLive: () => void): Promise<"busy" | "off"> {
  const wasRead = tree.revision !== 0;
  const response = await fetch("api/v3/watch", { method: "POST", body: creations(tree), signal });
  if (!response.ok || response.body === null) {
    return "off";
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
    if (isBusy || isLate || isOver || signal.aborted) {
      return isBusy ? "busy" : "off";
    }
    onLive();
    const events = eventsOf(lines);
    if (events.length > 0) {
      tree.apply(events);
    }
  }
  return "off";
}

const rangesOf = (roots: Folder[]): string => JSON.stringify(roots.map(({ start, end }) => [start, end]));

/** The tree of the keys that the user may read. Each load is followed by a watch, and each watch by a load. */
export class LiveTree {
  readonly loader = new Loader((stop) => this.load(stop));
  readonly liveness = signal<Liveness>("off");
  private tree: KeyTree | undefined;

  private async load(stop: AbortSignal): Promise<KeyTree> {
    const begunAt = performance.now();
    const roots = await readableRoots(user.peek() ?? null);
    stop.throwIfAborted();
    let tree = this.tree;
    if (tree && rangesOf(tree.roots) === rangesOf(roots)) {
      await tree.refresh(stop);
    } else {
      tree = new KeyTree(roots);
      if (roots[0] && roots.length === 1) {
        await tree.open(roots[0]);
      }
    }
    stop.throwIfAborted();
    this.tree = tree;
    if (roots.length > 0) {
      this.follow(tree, performance.now() - begunAt, stop);
    }
    return tree;
  }

  /** A hidden page watches nothing, because browsers allow few connections to a host. */
  private async follow(tree: KeyTree, loadMs: number, stop: AbortSignal): Promise<void> {
    const own = new AbortController();
    const signal = AbortSignal.any([stop, own.signal]);
    const hide = () => document.hidden && own.abort();
    document.addEventListener("visibilitychange", hide, { signal });
    hide();
    // If the member is unreachable, the next load reports it.
    const end = await watch(tree, signal, () => (this.liveness.value = "live")).catch(() => "off" as const);
    own.abort();
    if (!stop.aborted) {
      this.liveness.value = end;
      after(Math.max(PAUSE_MS[end], 2 * loadMs), () => this.loader.restart(), stop);
    }
  }
}

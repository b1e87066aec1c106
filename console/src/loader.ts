/** Loads data for a view, knows when that is stale, and tries again. */
import { signal } from "@preact/signals";
import { mayPass } from "./api";
import { beginLoad } from "./turns";

export interface Loaded<T> {
  /** The last result. It stays after a failure, but not after a refusal. */
  value: T | undefined;
  /** When `value` was loaded, in Unix time. */
  loadedAtMs: number | undefined;
  /** Why the last load failed. */
  error: unknown;
  /** Whether a load has been under way for too long. */
  isLate: boolean;
  /** Loads again now. */
  retry: () => void;
}

/** Whether `value` may be outdated because a newer one could not be loaded. */
export const isStale = ({ error, isLate }: Loaded<unknown>): boolean => error !== undefined || isLate;

const LATE_MS = 3000;

/** The pause before a load that has failed is tried again. */
export const RETRY_MS = 2000;

/** The pause between polls, in milliseconds. It may depend on how long the last one took. */
export type Pause = number | ((tookMs: number) => number);

/** Runs `work` after a pause, unless `stop` is aborted first. A hidden page waits until it is shown again. */
export function after(pauseMs: number, work: () => void, stop: AbortSignal): void {
  const whenVisible = () =>
    globalThis.document?.hidden
      ? document.addEventListener("visibilitychange", work, { once: true, signal: stop })
      : work();
  if (!stop.aborted) {
    const timer = setTimeout(whenVisible, pauseMs);
    stop.addEventListener("abort", () => clearTimeout(timer));
  }
}

export class Loader<T> {
  readonly state = signal<Loaded<T>>({
    value: undefined,
    loadedAtMs: undefined,
    error: undefined,
    isLate: false,
    retry: () => void this.restart(),
  });
  /** Ends the current load, or the pause after it. */
  private round = new AbortController();
  private isLoading = false;
  private isOutdated = false;

  /** With `everyMs`, the loader polls, except while the page is hidden. */
  constructor(
    private readonly load: (stop: AbortSignal) => Promise<T>,
    private readonly everyMs?: Pause,
  ) {}

  /** Loads now. The result of a load that is under way is discarded, so it cannot replace a newer one. */
  async restart(): Promise<void> {
    this.stop();
    this.round = new AbortController();
    this.isLoading = true;
    const stop = this.round.signal;
    const begunAt = performance.now();
    const late = setTimeout(() => stop.aborted || this.update({ isLate: true }), LATE_MS);
    const result = await beginLoad(this.load, stop).then(
      (value) => ({ value, loadedAtMs: Date.now(), error: undefined }),
      (error: unknown) => (mayPass(error) ? { error } : { error, value: undefined, loadedAtMs: undefined }),
    );
    clearTimeout(late);
    if (stop.aborted) {
      return;
    }
    this.isLoading = false;
    const pauseMs = this.pauseMs(result.error, performance.now() - begunAt);
    if (pauseMs !== undefined) {
      after(pauseMs, () => this.restart(), stop);
    }
    this.update({ ...result, isLate: false });
  }

  /** Loads again after the load that is under way. Unlike restarts, frequent calls cannot starve a slow load. */
  refresh(): void {
    if (this.isLoading) {
      this.isOutdated = true;
    } else {
      this.restart();
    }
  }

  stop(): void {
    this.round.abort();
    this.isLoading = false;
    this.isOutdated = false;
  }

  /** The time until the next load; undefined if there is none. */
  private pauseMs(error: unknown, tookMs: number): number | undefined {
    if (this.isOutdated) {
      return 0;
    }
    if (error !== undefined && mayPass(error)) {
      return RETRY_MS;
    }
    return typeof this.everyMs === "function" ? this.everyMs(tookMs) : this.everyMs;
  }

  private update(change: Partial<Loaded<T>>): void {
    this.state.value = { ...this.state.peek(), ...change };
  }
}

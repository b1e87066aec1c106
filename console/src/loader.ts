/** Loads data for a view, knows when that is stale, and tries again. */
import { signal } from "@preact/signals";
import { isRefusal } from "./api";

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
const RETRY_MS = 2000;

/** The pause after a successful poll is at least this multiple of its duration, which limits the member's load. */
const PAUSE_FACTOR = 2;

/** Runs `work` now or, in a hidden page, as soon as that is shown again. */
function whenVisible(work: () => void, stop: AbortSignal): void {
  if (globalThis.document?.hidden) {
    document.addEventListener("visibilitychange", work, { once: true, signal: stop });
  } else {
    work();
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
    private readonly everyMs?: number,
  ) {}

  /** Loads now. The result of a load that is under way is discarded, so it cannot replace a newer one. */
  async restart(): Promise<void> {
    this.stop();
    this.round = new AbortController();
    this.isLoading = true;
    const stop = this.round.signal;
    const begunAt = performance.now();
    const late = setTimeout(() => stop.aborted || this.update({ isLate: true }), LATE_MS);
    const result = await this.load(stop).then(
      (value) => ({ value, loadedAtMs: Date.now(), error: undefined }),
      (error: unknown) => (isRefusal(error) ? { error, value: undefined, loadedAtMs: undefined } : { error }),
    );
    clearTimeout(late);
    if (stop.aborted) {
      return;
    }
    this.isLoading = false;
    const pauseMs = this.pauseMs(result.error, performance.now() - begunAt);
    if (pauseMs !== undefined) {
      const timer = setTimeout(() => whenVisible(() => void this.restart(), stop), pauseMs);
      stop.addEventListener("abort", () => clearTimeout(timer));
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
    if (error !== undefined && !isRefusal(error)) {
      return RETRY_MS;
    }
    return this.everyMs === undefined ? undefined : Math.max(this.everyMs, PAUSE_FACTOR * tookMs);
  }

  private update(change: Partial<Loaded<T>>): void {
    this.state.value = { ...this.state.peek(), ...change };
  }
}

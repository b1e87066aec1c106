/** Pages through a list that the member sends in parts. Only one page is kept, however long the list is. */
import { signal } from "@preact/signals";
import { mayPass } from "./api";
import { Loader } from "./loader";

export interface Part<Row, Cursor> {
  rows: Row[];
  /** Where the list continues; undefined at its end. A part of a search may be empty and still continue. */
  next: Cursor | undefined;
}

export type Source<Row, Cursor> = (cursor: Cursor | undefined) => Promise<Part<Row, Cursor>>;

export const PAGE_ROWS = 100;

/** A search pauses after this many requests for one page, so that a forgotten page does not load the member. */
const REQUESTS_MAX = 200;

/** Where a page begins: the cursor of a part, and the number of its rows that belong to earlier pages. */
interface Start<Cursor> {
  cursor: Cursor | undefined;
  skipped: number;
  /** The number of rows on earlier pages. */
  offset: number;
}

export interface Page<Row> {
  rows: Row[];
  offset: number;
  isLoading: boolean;
  /** Whether the rows are from before the last load, which has not replaced them. */
  isOld: boolean;
  hasPrevious: boolean;
  hasNext: boolean;
}

export class Pager<Row, Cursor> {
  readonly page = signal<Page<Row>>({
    rows: [],
    offset: 0,
    isLoading: true,
    isOld: false,
    hasPrevious: false,
    hasNext: false,
  });
  /** The starts of the pages up to the current one. */
  private readonly starts: Start<Cursor>[] = [{ cursor: undefined, skipped: 0, offset: 0 }];
  private following: Start<Cursor> | undefined;
  /** The start of the page that `page` has. */
  private shown: Start<Cursor> | undefined;
  /** Knows whether the page is current, and loads it again after a failure. */
  readonly loader = new Loader((stop) => this.read(stop));

  constructor(private readonly source: Source<Row, Cursor>) {}

  stop(): void {
    this.loader.stop();
  }

  async next(): Promise<void> {
    if (this.following) {
      this.starts.push(this.following);
      await this.load();
    }
  }

  async previous(): Promise<void> {
    if (this.starts.length > 1) {
      this.starts.pop();
      await this.load();
    }
  }

  /** Reads the current page. Its rows appear as they are found. */
  load(): Promise<void> {
    return this.loader.restart();
  }

  private async read(stop: AbortSignal): Promise<true> {
    const start = this.starts.at(-1) as Start<Cursor>;
    let { cursor, skipped, offset } = start;
    const page = {
      rows: [] as Row[],
      offset,
      isOld: false,
      hasPrevious: this.starts.length > 1,
      hasNext: false,
    };
    this.following = undefined;
    this.page.value = { ...this.page.peek(), isLoading: true, isOld: true, hasNext: false };
    for (let requests = 1; ; requests += 1) {
      const part = await this.source(cursor).catch((error: unknown) => ({ error }));
      stop.throwIfAborted();
      if ("error" in part) {
        // Old rows stay, as stale, only if they are those of this page.
        const isKept = this.shown === start && mayPass(part.error);
        this.page.value = { ...(isKept ? this.page.peek() : page), isLoading: false };
        throw part.error;
      }
      this.shown = start;
      const end = skipped + PAGE_ROWS - page.rows.length;
      page.rows = page.rows.concat(part.rows.slice(skipped, end));
      const hasRest = end < part.rows.length;
      const hasNext = hasRest || part.next !== undefined;
      [cursor, skipped] = hasRest ? [cursor, end] : [part.next, 0];
      const isLoading = hasNext && page.rows.length < PAGE_ROWS && requests < REQUESTS_MAX;
      if (!isLoading && hasNext) {
        this.following = { cursor, skipped, offset: offset + page.rows.length };
      }
      this.page.value = { ...page, isLoading, hasNext: this.following !== undefined };
      if (!isLoading) {
        return true;
      }
    }
  }
}

/** One source for the lists of several scopes, such as the prefixes that a user may read, one after the other. */
export function chained<Scope, Row, Cursor>(
  scopes: Scope[],
  source: (scope: Scope, cursor: Cursor | undefined) => Promise<Part<Row, Cursor>>,
): Source<Row, { index: number; inner: Cursor | undefined }> {
  return async ({ index, inner } = { index: 0, inner: undefined }) => {
    if (index >= scopes.length) {
      return { rows: [], next: undefined };
    }
    const { rows, next } = await source(scopes[index] as Scope, inner);
    if (next !== undefined) {
      return { rows, next: { index, inner: next } };
    }
    return { rows, next: index + 1 < scopes.length ? { index: index + 1, inner: undefined } : undefined };
  };
}

/** Browsers open six connections to a host. With all of them busy, the page would think that the member hangs. */
const DESCRIBED_AT_ONCE = 2;

/** A source for a list that is in memory. Only the rows of the requested page are passed to `describe`. */
export function sliced<Item, Row>(
  all: () => Promise<Item[]>,
  describe: (item: Item) => Promise<Row>,
): Source<Row, number> {
  return async (first = 0) => {
    const [items, end] = [await all(), first + PAGE_ROWS];
    const rows: Row[] = [];
    for (let at = first; at < Math.min(end, items.length); at += DESCRIBED_AT_ONCE) {
      rows.push(...(await Promise.all(items.slice(at, Math.min(end, at + DESCRIBED_AT_ONCE)).map(describe))));
    }
    return { rows, next: end < items.length ? end : undefined };
  };
}

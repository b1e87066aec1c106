/**
 * The keys as a tree of folders, with `/` as the separator. Only open folders are loaded, page by page.
 *
 * The store has no folders: a folder is a common prefix of keys that ends in `/`. Changes that a watch reports are
 * applied to the loaded entries. Revisions show which changes an entry already includes.
 */
import { signal } from "@preact/signals";
import { mayPass, messageOf, type Pair, type Range, type RangeRequest, range, ranges } from "./api";
import { abbreviated, type Bytes, EMPTY, OPEN_END, prefixEnd } from "./bytes";

export interface Key {
  kind: "key";
  path: Bytes;
  modRevision: number;
  changedAt: number;
}

export interface Folder {
  kind: "folder";
  path: Bytes;
  /** The range of keys in the folder. One zero byte as the end means that there is no end. */
  start: Bytes;
  end: Bytes;
  /** The number of keys in the folder, at the revision `countedAt`; undefined if it is unknown. */
  keys: number | undefined;
  countedAt: number;
  /** Undefined until it is opened. */
  entries: Entry[] | undefined;
  /** Where the next page begins; undefined if the folder is loaded completely. */
  next: Bytes | undefined;
  isOpen: boolean;
  isLoading: boolean;
  /** Why the last page could not be loaded. */
  error: { text: string; mayPass: boolean } | undefined;
  changedAt: number;
}

export type Entry = Key | Folder;

export interface Row {
  entry: Entry;
  level: number;
  parent: Folder | undefined;
  /** A note in place of entries that are missing or not loaded yet. */
  note?: "more" | "loading" | "error" | "empty";
}

export interface KeyEvent {
  type: "put" | "delete";
  pair: Pair;
}

/** The number of keys per request, which grows with the number of loaded entries. */
const PAGE_KEYS = 500;
const PAGE_KEYS_MAX = 5000;
/** The number of entries per page of a folder, unless that takes too many round trips. */
const PAGE_ENTRIES = 200;
const PAGE_REQUESTS = 30;
/** The number of pages that are loaded to show the key of a link: about 100,000 entries. */
const REVEALED_PAGES_MAX = 30;

export const isBefore = (key: Bytes, end: Bytes): boolean => end === OPEN_END || key < end;

export function folder(path: Bytes, start = path, end = prefixEnd(path)): Folder {
  return {
    kind: "folder",
    path,
    start,
    end,
    keys: undefined,
    countedAt: 0,
    entries: undefined,
    next: start,
    isOpen: false,
    isLoading: false,
    error: undefined,
    changedAt: 0,
  };
}

/** The path of the entry in `parent` that `key` belongs to. */
function childPath(parent: Folder, key: Bytes): Bytes {
  const slash = key.indexOf("/", parent.path.length);
  return (slash < 0 ? key : key.slice(0, slash + 1)) as Bytes;
}

/** Whether `key` is an entry of `parent` and not below a folder in it. The folder's own path may be a key, too. */
function isDirectlyIn(parent: Folder, key: Bytes): boolean {
  return childPath(parent, key) === key && (!key.endsWith("/") || key === parent.path);
}

/** The index of `path` in `entries`, or the index at which to insert it. */
function placeOf(entries: Entry[], path: Bytes): number {
  let [low, high] = [0, entries.length];
  while (low < high) {
    const middle = (low + high) >> 1;
    if ((entries[middle] as Entry).path < path) {
      low = middle + 1;
    } else {
      high = middle;
    }
  }
  return low;
}

export class KeyTree {
  /** Increases with every visible change. */
  readonly version = signal(0);
  /** The revision up to which all changes are known; 0 before the first page. */
  revision = 0;
  /** For each page that is being loaded, the changes that have arrived since. */
  private readonly missed = new Set<KeyEvent[]>();

  private refreshes = 0;

  constructor(
    readonly roots: Folder[],
    private readonly read: (request: RangeRequest) => Promise<Range> = range,
    private readonly readMany: (requests: RangeRequest[]) => Promise<Range[]> = ranges,
  ) {}

  private touch(): void {
    this.version.value += 1;
  }

  async open(target: Folder): Promise<void> {
    target.isOpen = true;
    this.touch();
    if (target.entries === undefined) {
      await this.loadMore(target);
    }
    // If the only entry is a folder, it opens, too.
    const [only, ...others] = target.entries ?? [];
    if (only?.kind === "folder" && others.length === 0 && target.next === undefined && !only.isOpen) {
      await this.open(only);
    }
  }

  /** Opens the folders on the way to `path`. Gives up if that takes too many pages. */
  async reveal(path: Bytes): Promise<void> {
    let target = this.roots.find((it) => path >= it.start && isBefore(path, it.end));
    let pagesLeft = REVEALED_PAGES_MAX;
    while (target) {
      target.isOpen = true;
      const child = childPath(target, path);
      for (; target.next !== undefined && target.next <= child && pagesLeft > 0; pagesLeft -= 1) {
        await this.loadMore(target);
      }
      const entry: Entry | undefined = target.entries?.[placeOf(target.entries, child)];
      target = entry?.kind === "folder" && entry.path === child ? entry : undefined;
    }
    this.touch();
  }

  close(target: Folder): void {
    target.isOpen = false;
    this.touch();
  }

  /** Loads the next page of `target`. */
  async loadMore(target: Folder): Promise<void> {
    if (target.isLoading || target.next === undefined) {
      return;
    }
    target.isLoading = true;
    target.error = undefined;
    this.touch();
    const from = target.next;
    const refreshes = this.refreshes;
    const missed: KeyEvent[] = [];
    this.missed.add(missed);
    try {
      const found = await this.page(target, from, PAGE_ENTRIES);
      // After a refresh, the page may be older than the entries, or no longer continue them.
      if (refreshes === this.refreshes && from === target.next) {
        target.entries = [...(target.entries ?? []), ...found.entries];
        target.next = found.next;
        this.catchUp(target, from, missed);
      }
    } catch (error) {
      target.error = { text: messageOf(error), mayPass: mayPass(error) };
    }
    this.missed.delete(missed);
    target.isLoading = false;
    this.touch();
  }

  /** Replays on a new page the changes that arrived while it was loading. `target.keys` already includes them. */
  private catchUp(target: Folder, from: Bytes, events: KeyEvent[]): void {
    const { keys } = target;
    for (const event of events) {
      const { key } = event.pair;
      if (key >= target.start && isBefore(key, target.end) && childPath(target, key) >= from) {
        this.applyBelow(target, event, performance.now());
      }
    }
    target.keys = keys;
  }

  private async page(
    target: Folder,
    from: Bytes,
    wanted: number,
  ): Promise<{ entries: Entry[]; next: Bytes | undefined }> {
    const entries: Entry[] = [];
    let next: Bytes | undefined = from;
    for (
      let request = 0;
      next !== undefined && entries.length < wanted && request < PAGE_REQUESTS;
      request += 1
    ) {
      const limit = Math.min(PAGE_KEYS_MAX, Math.max(PAGE_KEYS, target.entries?.length ?? 0));
      const found: Range = await this.read({ key: next, end: target.end, limit, keysOnly: true });
      if (next === target.start) {
        target.keys = found.count;
        target.countedAt = found.revision;
      }
      this.revision = Math.min(this.revision || found.revision, found.revision);
      for (const { key, modRevision } of found.pairs) {
        const path = childPath(target, key);
        if (isDirectlyIn(target, key)) {
          entries.push({ kind: "key", path, modRevision, changedAt: 0 });
        } else if (entries.at(-1)?.path !== path) {
          entries.push(folder(path));
        }
      }
      const last = entries.at(-1);
      const after = last?.kind === "folder" ? last.end : (`${found.pairs.at(-1)?.key}\0` as Bytes);
      next = found.more && after !== OPEN_END && isBefore(after, target.end) ? after : undefined;
    }
    await this.countKeys(entries);
    return { entries, next };
  }

  /** Counts the keys of folders. Users without permission for all of them see no numbers. */
  private async countKeys(entries: Entry[]): Promise<void> {
    const folders = entries.filter((entry) => entry.kind === "folder");
    try {
      const found = await this.readMany(
        folders.map(({ start, end }) => ({ key: start, end, countOnly: true })),
      );
      folders.forEach((it, index) => {
        it.keys = found[index]?.count;
        it.countedAt = found[index]?.revision ?? 0;
      });
    } catch (error) {
      // Without its number, a folder would stay after its last key is deleted. So only a refusal is accepted.
      if (mayPass(error)) {
        throw error;
      }
    }
  }

  /** Reads all entries again that are loaded in open folders. No watch may be applying changes meanwhile. */
  async refresh(stop?: AbortSignal): Promise<void> {
    this.refreshes += 1;
    this.revision = 0;
    try {
      for (const root of this.roots) {
        await this.reload(root, stop);
      }
    } finally {
      this.touch();
    }
  }

  private async reload(target: Folder, stop: AbortSignal | undefined): Promise<void> {
    const old = target.entries;
    target.error = undefined;
    if (!target.isOpen || old === undefined) {
      target.entries = undefined;
      target.next = target.start;
      return;
    }
    let entries: Entry[] = [];
    let next: Bytes | undefined = target.start;
    do {
      const found = await this.page(target, next, PAGE_ENTRIES);
      stop?.throwIfAborted();
      entries = entries.concat(found.entries);
      next = found.next;
    } while (next !== undefined && entries.length < old.length);
    const known = new Map(old.map((entry) => [entry.path, entry]));
    const now = performance.now();
    target.next = next;
    target.entries = entries.map((entry) => {
      const before = known.get(entry.path);
      if (entry.kind === "folder" && before?.kind === "folder") {
        const changedAt = before.keys === entry.keys ? before.changedAt : now;
        return Object.assign(before, { keys: entry.keys, countedAt: entry.countedAt, changedAt });
      }
      const isNew = before?.kind !== "key" || before.modRevision !== (entry as Key).modRevision;
      return { ...entry, changedAt: isNew ? now : before.changedAt };
    });
    for (const entry of target.entries) {
      if (entry.kind === "folder") {
        await this.reload(entry, stop);
      }
    }
  }

  /** Applies the changes that a watch reports, in their order. */
  apply(events: KeyEvent[], now = performance.now()): void {
    for (const missed of this.missed) {
      missed.push(...events);
    }
    for (const event of events) {
      const { key } = event.pair;
      const root = this.roots.find((it) => key >= it.start && isBefore(key, it.end));
      if (root) {
        this.applyBelow(root, event, now);
      }
      this.revision = Math.max(this.revision, event.pair.modRevision);
    }
    this.touch();
  }

  private applyBelow(target: Folder, event: KeyEvent, now: number): void {
    const { key, modRevision, version } = event.pair;
    target.changedAt = now;
    if (target.keys !== undefined && modRevision > target.countedAt) {
      target.keys += event.type === "delete" ? -1 : version === 1 ? 1 : 0;
    }
    const entries = target.entries;
    if (entries === undefined) {
      return;
    }
    const path = childPath(target, key);
    const place = placeOf(entries, path);
    const found = entries[place]?.path === path ? entries[place] : undefined;
    const isLoaded = target.next === undefined || path < target.next;
    if (!isDirectlyIn(target, key)) {
      const below = found?.kind === "folder" ? found : folder(path);
      if (found === undefined && (event.type === "delete" || !isLoaded)) {
        return;
      }
      if (found === undefined) {
        Object.assign(below, { keys: 0, countedAt: modRevision - 1 });
        entries.splice(place, 0, below);
      }
      this.applyBelow(below, event, now);
      if (below.keys === 0) {
        entries.splice(place, 1);
      }
    } else if (event.type === "delete") {
      if (found?.kind === "key" && found.modRevision <= modRevision) {
        entries.splice(place, 1);
      }
    } else if (found?.kind === "key") {
      Object.assign(found, modRevision > found.modRevision ? { modRevision, changedAt: now } : {});
    } else if (isLoaded) {
      entries.splice(place, 0, { kind: "key", path, modRevision, changedAt: now });
    }
  }

  /** The visible rows, from top to bottom. The root of all keys has no row. */
  rows(): Row[] {
    const rows: Row[] = [];
    const add = (target: Folder, level: number): void => {
      for (const entry of target.entries ?? []) {
        rows.push({ entry, level, parent: target });
        if (entry.kind === "folder" && entry.isOpen) {
          add(entry, level + 1);
        }
      }
      const note = noteOf(target);
      if (note) {
        rows.push({ entry: target, level, parent: target, note });
      }
    };
    const [first, ...others] = this.roots;
    if (first && others.length === 0 && first.start === "\0") {
      add(first, 0);
      return rows;
    }
    for (const root of this.roots) {
      rows.push({ entry: root, level: 0, parent: undefined });
      if (root.isOpen) {
        add(root, 1);
      }
    }
    return rows;
  }
}

/** The name of an entry within `parent`. A root is named by its range. */
export function prefixName(entry: Entry, parent: Folder | undefined): string {
  if (parent !== undefined) {
    // A key may have the path of its folder.
    return abbreviated(entry.path.slice(parent.path.length) as Bytes) || ".";
  }
  const { start, end } = entry as Folder;
  if (end === prefixEnd(start)) {
    return `${abbreviated(start)}…`;
  }
  const isSingle = end === `${start}\0`;
  return isSingle
    ? abbreviated(start)
    : `${abbreviated(start)} to ${end === OPEN_END ? "the end" : abbreviated(end)}`;
}

/** The prefix that exactly the keys of a range have; undefined if there is none. */
export function prefixOf(start: Bytes, end: Bytes): Bytes | undefined {
  if (start === "\0" && end === OPEN_END) {
    return EMPTY;
  }
  return end === prefixEnd(start) ? start : undefined;
}

export function rangeName(start: Bytes, end: Bytes): string {
  return prefixOf(start, end) === EMPTY ? "all keys" : prefixName(folder(start, start, end), undefined);
}

function noteOf(target: Folder): Row["note"] {
  if (target.error) {
    return "error";
  }
  if (target.isLoading) {
    return "loading";
  }
  if (target.next !== undefined) {
    return "more";
  }
  return target.entries?.length === 0 ? "empty" : undefined;
}

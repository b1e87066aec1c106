/** The tree of keys. Only visible rows are in the DOM, and one of them has the keyboard focus. */
import { useEffect, useLayoutEffect, useMemo, useRef, useState } from "preact/hooks";
import type { Bytes } from "../bytes";
import { count, plural, sentence } from "../format";
import type { Scope } from "../history";
import { RETRY_MS } from "../loader";
import { type Entry, type Folder, type KeyTree, prefixName, type Row } from "../tree";
import { Name } from "./text";

/** Touch screens need taller rows. */
const ROW_PIXELS = matchMedia("(pointer: coarse)").matches ? 40 : 28;
/** The number of rows that are rendered above and below the visible ones. */
const SPARE_ROWS = 10;
/** How long a change is highlighted. */
const FLASH_MS = 2500;

const NOTES = { more: "Loading more…", loading: "Loading…", empty: "No keys" };

interface TreeProps {
  tree: KeyTree;
  selected: Scope | undefined;
  select: (scope: Scope) => void;
}

const scopeOf = (entry: Entry): Scope =>
  entry.kind === "key" ? { key: entry.path } : { key: entry.start, end: entry.end };

function isRowOf(row: Row, scope: Scope | undefined): boolean {
  const { key, end } = scopeOf(row.entry);
  return row.note === undefined && key === scope?.key && end === scope.end;
}

/** The range of visible rows, which changes when the box is scrolled. */
function useWindow(rowCount: number) {
  const box = useRef<HTMLDivElement>(null);
  const [view, setView] = useState({ top: 0, height: 600 });
  useLayoutEffect(() => {
    const element = box.current;
    if (!element) {
      return;
    }
    const look = () => setView({ top: element.scrollTop, height: element.clientHeight });
    const observer = new ResizeObserver(look);
    observer.observe(element);
    element.addEventListener("scroll", look, { passive: true });
    return () => observer.disconnect();
  }, []);
  const first = Math.max(0, Math.floor(view.top / ROW_PIXELS) - SPARE_ROWS);
  const last = Math.min(rowCount, Math.ceil((view.top + view.height) / ROW_PIXELS) + SPARE_ROWS);
  const show = (index: number) => {
    const element = box.current;
    const top = index * ROW_PIXELS;
    if (element && top < element.scrollTop) {
      element.scrollTop = top;
    } else if (element && top + ROW_PIXELS > element.scrollTop + element.clientHeight) {
      element.scrollTop = top + ROW_PIXELS - element.clientHeight;
    }
  };
  return { box, first, last, show, page: Math.max(1, Math.floor(view.height / ROW_PIXELS) - 1) };
}

/** The row that a key press moves to from the row at `active`. */
function target(key: string, active: number, rows: Row[], page: number): number | undefined {
  const steps: Record<string, number> = {
    ArrowDown: active + 1,
    ArrowUp: active - 1,
    PageDown: active + page,
    PageUp: active - page,
    Home: 0,
    End: rows.length - 1,
  };
  const found = steps[key];
  return found === undefined ? undefined : Math.min(rows.length - 1, Math.max(0, found));
}

const idOf = (row: Row | undefined): string => (row ? `${row.entry.path}|${row.note ?? row.entry.kind}` : "");

/** The row that has the focus. It keeps the focus when other rows are added or removed. */
function useActive(rows: Row[]): [number, (index: number) => void] {
  const [{ index, id }, set] = useState({ index: 0, id: "" });
  let active = index;
  if (id !== "" && idOf(rows[index]) !== id) {
    const moved = rows.findIndex((row) => idOf(row) === id);
    active = moved < 0 ? index : moved;
  }
  const move = (to: number) => set({ index: to, id: idOf(rows[to]) });
  return [Math.min(active, Math.max(0, rows.length - 1)), move];
}

interface Navigation {
  tree: KeyTree;
  rows: Row[];
  active: number;
  page: number;
  use: (row: Row) => void;
}

/** Handles a key press. Returns the row that then has the focus; undefined if the key has no function. */
function press(key: string, { tree, rows, active, page, use }: Navigation): number | undefined {
  const row = rows[active];
  const folder = row?.note === undefined && row?.entry.kind === "folder" ? row.entry : undefined;
  if (row && (key === "Enter" || key === " ")) {
    use(row);
    return active;
  }
  if (key === "ArrowRight" && folder) {
    if (folder.isOpen) {
      return Math.min(rows.length - 1, active + 1);
    }
    tree.open(folder);
    return active;
  }
  if (key === "ArrowLeft" && folder?.isOpen) {
    tree.close(folder);
    return active;
  }
  if (key === "ArrowLeft" && row?.parent) {
    const parent = rows.findIndex((it) => it.note === undefined && it.entry === row.parent);
    return Math.max(0, parent);
  }
  return target(key, active, rows, page);
}

/** Loads the next page of each folder whose end is in sight, and retries one that has failed. */
function useMissingRows(tree: KeyTree, inSight: Row[]): void {
  useEffect(() => {
    for (const row of inSight) {
      if (row.note === "more") {
        tree.loadMore(row.entry as Folder);
      }
    }
  });
  const failed = inSight.map((row) => row.entry as Folder).find((it) => it.error?.mayPass);
  useEffect(() => {
    const timer = failed && setTimeout(() => tree.loadMore(failed), RETRY_MS);
    return () => clearTimeout(timer);
  }, [failed, failed?.error]);
}

function textOf({ entry, parent, note }: Row) {
  if (note) {
    return note === "error" ? `${sentence((entry as Folder).error?.text ?? "")} Try again.` : NOTES[note];
  }
  return parent ? (
    <Name bytes={entry.path.slice(parent.path.length) as Bytes} />
  ) : (
    prefixName(entry, undefined)
  );
}

export function TreeView({ tree, selected, select }: TreeProps) {
  const version = tree.version.value;
  const rows = useMemo(() => tree.rows(), [tree, version]);
  const [active, setActive] = useActive(rows);
  const { box, first, last, show, page } = useWindow(rows.length);
  const inSight = rows.slice(first, last);
  // Scroll to the selection of a link once the tree has loaded it.
  const selectedAt = useMemo(
    () => rows.findIndex((row) => isRowOf(row, selected)),
    [rows, selected?.key, selected?.end],
  );
  useEffect(() => {
    if (selectedAt >= 0) {
      setActive(selectedAt);
      show(selectedAt);
    }
  }, [selectedAt >= 0, selected?.key, selected?.end]);
  useMissingRows(tree, inSight);
  const use = (row: Row) => {
    if (row.note === "error") {
      tree.loadMore(row.entry as Folder);
    } else if (row.note === undefined && row.entry.kind === "key") {
      select(scopeOf(row.entry));
    } else if (row.note === undefined && row.entry.kind === "folder") {
      row.entry.isOpen ? tree.close(row.entry) : tree.open(row.entry);
      select(scopeOf(row.entry));
    }
  };
  const onKeyDown = (event: KeyboardEvent) => {
    const next = press(event.key, { tree, rows, active, page, use });
    if (next !== undefined) {
      event.preventDefault();
      setActive(next);
      show(next);
    }
  };
  return (
    <div
      class="tree"
      ref={box}
      role="tree"
      tabIndex={0}
      aria-label="Keys"
      aria-activedescendant={rows.length > 0 ? `row-${active}` : undefined}
      onKeyDown={onKeyDown}
    >
      <div role="none" style={{ height: `${rows.length * ROW_PIXELS}px` }}>
        {inSight.map((row, offset) => {
          const index = first + offset;
          const isSelected = index === selectedAt;
          const choose = () => {
            setActive(index);
            use(row);
          };
          return (
            <RowView
              key={idOf(row)}
              {...{ row, index, isSelected, isActive: index === active }}
              use={choose}
            />
          );
        })}
      </div>
    </div>
  );
}

interface RowProps {
  row: Row;
  index: number;
  isSelected: boolean;
  isActive: boolean;
  use: () => void;
}

function RowView({ row, index, isSelected, isActive, use }: RowProps) {
  const { entry, level, note } = row;
  const isFolder = note === undefined && entry.kind === "folder";
  const isFresh = note === undefined && entry.changedAt > 0 && performance.now() - entry.changedAt < FLASH_MS;
  const classes = ["row", isActive && "active", isSelected && "selected", isFolder && "folder"];
  return (
    // biome-ignore lint/a11y/useKeyWithClickEvents: the tree handles all key presses for its rows
    // biome-ignore lint/a11y/useFocusableInteractive: the tree has the focus instead
    <div
      id={`row-${index}`}
      role="treeitem"
      aria-level={level + 1}
      aria-selected={isSelected}
      aria-expanded={isFolder ? entry.isOpen : undefined}
      class={classes.filter(Boolean).join(" ")}
      style={{
        top: `${index * ROW_PIXELS}px`,
        height: `${ROW_PIXELS}px`,
        paddingLeft: `${8 + 16 * level}px`,
      }}
      onClick={use}
    >
      <span class="arrow" aria-hidden="true">
        {isFolder ? (entry.isOpen ? "▾" : "▸") : ""}
      </span>
      <span
        key={isFresh ? entry.changedAt : 0}
        class={`name ${isFresh ? "fresh" : ""} ${note ? "faint" : ""}`}
      >
        {textOf(row)}
      </span>
      {isFolder && entry.keys !== undefined && (
        <span class="faint" role="img" aria-label={plural(entry.keys, "key")}>
          {count(entry.keys)}
        </span>
      )}
    </div>
  );
}

/** A table with pages, and the search field above it. */
import type { ComponentChildren } from "preact";
import { useEffect, useRef } from "preact/hooks";
import { count, timeOfDay } from "../format";
import type { Pager } from "../pager";
import { refreshes, Staleness } from "./loading";

export interface Column<Row> {
  title: string;
  cell: (row: Row, index: number) => ComponentChildren;
  /** `main` takes the remaining width, `number` is aligned right, and `minor` is hidden on narrow screens. */
  class?: string;
}

interface TableProps<Row, Cursor> {
  label: string;
  pager: Pager<Row, Cursor>;
  columns: Column<Row>[];
  /** The text for a list without rows. */
  empty: string;
  isSelected?: (row: Row) => boolean;
  /** The number of rows in the whole list, if it is known. */
  total?: number | undefined;
}

export function PagedTable<Row, Cursor>(props: TableProps<Row, Cursor>) {
  const { label, pager, columns, empty, isSelected, total } = props;
  const { rows, offset, isLoading, isOld, hasPrevious, hasNext } = pager.page.value;
  const loaded = pager.loader.state.value;
  const box = useRef<HTMLElement>(null);
  useEffect(() => box.current?.scrollTo({ top: 0 }), [pager, offset]);
  const nothing = hasNext
    ? "Nothing found so far. Next continues the search."
    : hasPrevious
      ? "No more"
      : empty;
  const readAt = !isLoading && loaded.loadedAtMs && `read at ${timeOfDay(loaded.loadedAtMs)}`;
  const range = `${count(offset + 1)}–${count(offset + rows.length)}${total ? ` of ${count(total)}` : ""}`;
  return (
    <div class="list">
      <Staleness of={loaded} hasData={isOld} />
      {/* biome-ignore lint/a11y/noNoninteractiveTabindex: the keyboard scrolls only what has the focus */}
      <section class="rows" ref={box} tabIndex={0} aria-label={label} aria-busy={isLoading}>
        {rows.length > 0 && (
          <table>
            <thead>
              <tr>
                {columns.map((column, at) => (
                  <th key={at} scope="col" class={column.class}>
                    {column.title}
                  </th>
                ))}
              </tr>
            </thead>
            <tbody>
              {rows.map((row, index) => (
                <tr key={index} class={isSelected?.(row) ? "selected" : undefined}>
                  {columns.map((column, at) => (
                    <td key={at} class={column.class}>
                      {column.cell(row, offset + index)}
                    </td>
                  ))}
                </tr>
              ))}
            </tbody>
          </table>
        )}
        {rows.length === 0 && !loaded.error && <p class="empty">{isLoading ? "Searching…" : nothing}</p>}
      </section>
      {(rows.length > 0 || hasPrevious || hasNext) && (
        <div class="paging repeats">
          <span role="status">{isLoading ? "Loading…" : rows.length > 0 && range}</span>
          <span class="read">{readAt}</span>
          {(hasPrevious || hasNext || isLoading) && (
            <>
              <button type="button" disabled={!hasPrevious} onClick={() => pager.previous()}>
                Previous
              </button>
              <button type="button" disabled={!hasNext && !isLoading} onClick={() => pager.next()}>
                Next
              </button>
            </>
          )}
        </div>
      )}
    </div>
  );
}

interface SearchProps {
  label: string;
  search: (text: string) => void;
  children?: ComponentChildren;
}

/** A search field. The search starts with Enter, because it may read everything, and ends when the field is cleared. */
export function SearchForm({ label, search, children }: SearchProps) {
  const submit = (event: SubmitEvent) => {
    event.preventDefault();
    search(String(new FormData(event.target as HTMLFormElement).get("search")));
    // The same text is searched for again, too.
    refreshes.value += 1;
  };
  return (
    <form class="search" onSubmit={submit}>
      {children}
      <span class="field">
        <input
          type="search"
          name="search"
          aria-label={label}
          placeholder={label}
          autocomplete="off"
          autocapitalize="none"
          spellcheck={false}
          onInput={(event) => event.currentTarget.value === "" && search("")}
        />
        <button type="submit">Find</button>
      </span>
    </form>
  );
}

interface ChoiceProps {
  label: string;
  value: string;
  /** Pairs of a value and its text. */
  options: [string, string][];
  choose: (value: string) => void;
}

export function Choice({ label, value, options, choose }: ChoiceProps) {
  return (
    <select aria-label={label} value={value} onChange={(event) => choose(event.currentTarget.value)}>
      {options.map(([option, text]) => (
        <option key={option} value={option}>
          {text}
        </option>
      ))}
    </select>
  );
}

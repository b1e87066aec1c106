/** A folder, or another range of keys: its export and its history. */
import { type Bytes, EMPTY, OPEN_END, prefixEnd, shellWord } from "../bytes";
import { folder, prefixName } from "../tree";
import { ExportKeys } from "./export";
import { HistoryView, useHistory } from "./history";
import { Command } from "./parts";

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

export function RangeView({ start, end }: { start: Bytes; end: Bytes }) {
  const history = useHistory({ key: start, end });
  const [name, prefix] = [rangeName(start, end), prefixOf(start, end)];
  return (
    <article aria-label={`Range ${name}`}>
      <h2 class="path">{name}</h2>
      <ExportKeys start={start} end={end} />
      <HistoryView history={history} />
      {prefix !== undefined && (
        <p class="same">
          <Command text={`quoratectl history ${shellWord(prefix)} --prefix`} />
        </p>
      )}
    </article>
  );
}

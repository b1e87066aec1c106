/** A folder, or another range of keys: its export and its history. */
import { type Bytes, keyCommand } from "../bytes";
import { prefixOf, rangeName } from "../tree";
import { ExportKeys } from "./export";
import { HistoryView, useHistory } from "./history";
import { Command } from "./parts";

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
          <Command text={keyCommand("history", prefix, "--prefix")} />
        </p>
      )}
    </article>
  );
}

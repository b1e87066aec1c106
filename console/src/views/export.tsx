/** The buttons that save a range of keys as a file. */
import { Failure } from "../action";
import { messageOf } from "../api";
import type { Bytes } from "../bytes";
import { lacksLeader } from "../cluster";
import { count, plural, sentence } from "../format";
import type { Style } from "../transfer/document";
import { type Export, exportRange } from "../transfer/export";
import { rangeName } from "../tree";
import { ActionStatus, useAction } from "./action";

/** How long the browser gets to begin a download before its content is released. */
const DOWNLOAD_MS = 60_000;

function save(text: string, name: string): void {
  const link = document.createElement("a");
  link.href = URL.createObjectURL(new Blob([text], { type: "application/octet-stream" }));
  link.download = name;
  link.click();
  setTimeout(() => URL.revokeObjectURL(link.href), DOWNLOAD_MS);
}

/** A name that every file system accepts, such as `app-web-1234.yaml`. */
function fileName(start: Bytes, revision: number, style: Style): string {
  const words = start.slice(0, 60).match(/\w+/g) ?? ["keys"];
  return `${words.join("-")}-${revision}.${style}`;
}

/** Exports need no majority, so that they can rescue data. */
const NO_LEADER = "This member has no leader, so newer changes may be missing from the file.";

function summary({ keys, revision, leasedKeys, reportKeys, binaryKeys }: Export): string {
  const sentences = [
    `Exported ${plural(keys, "key")} at revision ${count(revision)}.`,
    lacksLeader.value && NO_LEADER,
    leasedKeys > 0 && `Left out ${plural(leasedKeys, "key")} with a lease.`,
    reportKeys > 0 && `Left out ${plural(reportKeys, "key")} below quorate-reports:.`,
    binaryKeys > 0 && `Only the console can import this file: it has ${plural(binaryKeys, "binary key")}.`,
  ];
  return sentences.filter(Boolean).join(" ");
}

export function ExportKeys({ start, end }: { start: Bytes; end: Bytes }) {
  const action = useAction(`export ${JSON.stringify([start, end])}`);
  const run = (style: Style) => {
    const work = async (say: (text: string) => void) => {
      const progress = (keys: number) => say(`Exporting… ${plural(keys, "key")} so far.`);
      progress(0);
      const file = await exportRange({ start, end }, style, progress).catch((error) => {
        throw new Failure("refused", `Nothing was exported. ${sentence(messageOf(error))}`);
      });
      save(file.text, fileName(start, file.revision, style));
      return summary(file);
    };
    // Not marked as harmless: like a write, an export goes on when its view is left, and must report how it ends.
    action.run({ name: `Export ${rangeName(start, end)}`, work });
  };
  return (
    <div class="transfer">
      <p class="buttons">
        {(["yaml", "json"] as const).map((style) => (
          <button key={style} type="button" disabled={action.isBusy} onClick={() => run(style)}>
            Export as {style.toUpperCase()}
          </button>
        ))}
      </p>
      <ActionStatus of={action} />
    </div>
  );
}

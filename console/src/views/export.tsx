/** The buttons that save a range of keys as a file. */
import { useSignal } from "@preact/signals";
import { useEffect, useRef } from "preact/hooks";
import { messageOf } from "../api";
import type { Bytes } from "../bytes";
import { count, plural, sentence } from "../format";
import type { Style } from "../transfer/document";
import { type Export, exportRange } from "../transfer/export";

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

function summary({ keys, revision, leasedKeys, binaryKeys }: Export): string {
  const sentences = [
    `Exported ${plural(keys, "key")} at revision ${count(revision)}.`,
    leasedKeys > 0 && `Left out ${plural(leasedKeys, "key")} with a lease.`,
    binaryKeys > 0 && `Only the console can import this file: it has ${plural(binaryKeys, "binary key")}.`,
  ];
  return sentences.filter(Boolean).join(" ");
}

export function ExportKeys({ start, end }: { start: Bytes; end: Bytes }) {
  const status = useSignal<{ text: string; kind?: "busy" | "error" }>({ text: "" });
  const running = useRef<AbortController | undefined>(undefined);
  useEffect(() => () => running.current?.abort(), []);
  const run = async (style: Style) => {
    running.current = new AbortController();
    const progress = (keys: number) => {
      status.value = { text: `Exporting… ${plural(keys, "key")} so far.`, kind: "busy" };
    };
    progress(0);
    try {
      const file = await exportRange({ start, end }, style, progress, running.current.signal);
      save(file.text, fileName(start, file.revision, style));
      status.value = { text: summary(file) };
    } catch (error) {
      status.value = { text: `Nothing was exported. ${sentence(messageOf(error))}`, kind: "error" };
    }
  };
  const { text, kind } = status.value;
  return (
    <div class="transfer">
      <p class="buttons">
        {(["yaml", "json"] as const).map((style) => (
          <button key={style} type="button" disabled={kind === "busy"} onClick={() => run(style)}>
            Export as {style.toUpperCase()}
          </button>
        ))}
      </p>
      <p role="status" class={kind === "error" ? "error" : ""}>
        {text}
      </p>
    </div>
  );
}

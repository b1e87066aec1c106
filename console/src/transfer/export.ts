/** Reads a range of keys at one revision, page by page, into a file. */
import { range } from "../api";
import type { Bytes } from "../bytes";
import { count } from "../format";
import { isSkippedReport } from "../rollout";
import { FILE_BYTES_MAX, FILE_KEYS_MAX, type Style, Writer } from "./document";

/** The API limits a page only by its number of keys. That number doubles up to the maximum while pages are small. */
const PAGE_KEYS_MIN = 8;
const PAGE_KEYS_MAX = 512;
const SMALL_PAGE_BYTES = 2 << 20;

const TIMEOUT_MS = 60_000;

export interface Export {
  text: string;
  revision: number;
  keys: number;
  /** The number of keys that are not UTF-8. quoratectl cannot import a file that has any. */
  binaryKeys: number;
  /** The number of keys that were left out: they would never expire after an import. */
  leasedKeys: number;
  /** The number of reports of machines that were left out. */
  reportKeys: number;
}

const tooLarge = (limit: string) =>
  new Error(`The console exports at most ${limit}. Choose a narrower prefix, or use quoratectl export.`);

/** Returns the whole file or fails, because `quoratectl import --prune` would delete the keys that a part lacks. */
export async function exportRange(
  { start, end }: { start: Bytes; end: Bytes },
  style: Style,
  progress: (keys: number) => void,
): Promise<Export> {
  const writer = new Writer(style);
  let [key, limit, revision, leasedKeys, reportKeys] = [start, PAGE_KEYS_MIN, 0, 0, 0];
  for (;;) {
    const page = await range({ key, end, limit, revision }, TIMEOUT_MS);
    revision ||= page.revision;
    if (page.count > FILE_KEYS_MAX) {
      throw tooLarge(`${count(FILE_KEYS_MAX)} keys`);
    }
    let pageBytes = 0;
    for (const pair of page.pairs) {
      pageBytes += pair.key.length + pair.value.length;
      if (isSkippedReport(start, pair.key)) {
        reportKeys += 1;
      } else if (pair.lease) {
        leasedKeys += 1;
      } else {
        writer.write(pair.key, pair.value);
      }
      if (writer.bytes > FILE_BYTES_MAX) {
        throw tooLarge(`${FILE_BYTES_MAX >> 20} MiB`);
      }
    }
    const last = page.pairs.at(-1);
    if (!page.more || !last) {
      return {
        text: writer.finish(),
        revision,
        keys: writer.keys,
        binaryKeys: writer.binaryKeys,
        leasedKeys,
        reportKeys,
      };
    }
    progress(writer.keys);
    key = `${last.key}\0` as Bytes;
    limit = pageBytes < SMALL_PAGE_BYTES ? Math.min(2 * limit, PAGE_KEYS_MAX) : PAGE_KEYS_MIN;
  }
}

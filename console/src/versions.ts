/** The history of a key, read from the store version by version. */
import { type Change, diffLines } from "diff";
import { type Pair, range } from "./api";
import { type Bytes, hexDump, toText } from "./bytes";

/** The number of versions that are loaded at a time. */
const PAGE = 10;
/** The number of bytes that are shown of a long value. */
export const SHOWN_MAX = 64 * 1024;

export interface Versions {
  /** The newest first. */
  pairs: Pair[];
  /** Whether older ones may still be there. */
  hasMore: boolean;
  /** Why older ones cannot be read. */
  end: string;
}

/** The key at `revision`, where 0 means now; undefined if it did not exist. */
export async function read(key: Bytes, revision = 0): Promise<Pair | undefined> {
  return (await range({ key, revision })).pairs[0];
}

/** Adds some versions that are older than the last one of `pairs`. */
export async function older({ pairs }: Versions): Promise<Versions> {
  const found = [...pairs];
  let end = "";
  while (found.length < pairs.length + PAGE) {
    const last = found.at(-1);
    if (last === undefined || last.version <= 1) {
      end = "This version created the key.";
      break;
    }
    try {
      const before = await read(last.key, last.modRevision - 1);
      if (before === undefined) {
        break;
      }
      found.push(before);
    } catch (error) {
      const text = error instanceof Error ? error.message : String(error);
      end = text.includes("compacted") ? "Older versions were compacted." : text;
      break;
    }
  }
  return { pairs: found, hasMore: end === "" && found.length > pairs.length, end };
}

/** JSON with more levels is not indented: the indentation could exceed the maximum length of a string. */
const LEVELS_MAX = 100;

/** Pretty-prints JSON. Numbers and strings stay as written, which JSON.parse does not guarantee. */
export function indented(json: string): string | undefined {
  try {
    if (typeof JSON.parse(json) !== "object") {
      return undefined;
    }
  } catch {
    return undefined;
  }
  let [out, level] = ["", 0];
  const line = (): string => `\n${"  ".repeat(level)}`;
  for (const [token] of json.matchAll(/"(?:[^"\\]|\\.)*"|[[{]\s*[\]}]|[[\]{}:,]|[^\s"[\]{}:,]+/g)) {
    if (token === "{" || token === "[") {
      level += 1;
      if (level > LEVELS_MAX) {
        return undefined;
      }
      out += token + line();
    } else if (token === "}" || token === "]") {
      level -= 1;
      out += line() + token;
    } else if (token === ",") {
      out += token + line();
    } else if (token === ":") {
      out += ": ";
    } else {
      out += /^[[{]/.test(token) ? token.replace(/\s/g, "") : token;
    }
  }
  return out;
}

export interface Shown {
  text: string;
  format: "text" | "JSON" | "binary";
  isCut: boolean;
}

/** A value for display: JSON is indented, and binary data is a hex dump. */
export function shown(value: Bytes): Shown {
  const isCut = value.length > SHOWN_MAX;
  const text = toText(value);
  if (text === undefined || /(?![\t\n\r])\p{Cc}/u.test(text)) {
    return {
      text: hexDump(value.slice(0, SHOWN_MAX / 4) as Bytes),
      format: "binary",
      isCut: value.length > SHOWN_MAX / 4,
    };
  }
  const json = isCut ? undefined : indented(text);
  return { text: json ?? text.slice(0, SHOWN_MAX), format: json === undefined ? "text" : "JSON", isCut };
}

/** Lines that were added and removed; undefined if the values differ too much to compare. */
export function difference(before: Bytes, after: Bytes): Change[] | undefined {
  return diffLines(shown(before).text, shown(after).text, { timeout: 500, maxEditLength: 5000 });
}

/** Values for display, and the difference between two of them. */
import { diffLines } from "diff";
import { stringify } from "yaml";
import { type Bytes, hexDump, readable, toText } from "./bytes";
import { type Syntax, syntaxOf } from "./highlight";
import { kubernetesObject } from "./kubernetes/decode";

/** The number of characters that are shown of a long value at first. */
export const SHOWN_MAX = 64 * 1024;

/** JSON with more levels is not indented: the indentation could exceed the maximum length of a string. */
const LEVELS_MAX = 100;

/** The layout of kubectl's YAML. */
const KUBECTL = { compat: "yaml-1.1", indentSeq: false, lineWidth: 0, aliasDuplicateObjects: false } as const;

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

/** Why `value` is not JSON; undefined if it is. */
function jsonError(value: Bytes): string | undefined {
  const text = toText(value);
  if (text === undefined) {
    return "It is not UTF-8";
  }
  try {
    JSON.parse(text);
    return undefined;
  } catch (error) {
    return (error as SyntaxError).message;
  }
}

/**
 * Why `after` is not JSON, if `before` is a JSON object or array. Other JSON, such as `10`, does not show that the
 * readers of the key expect JSON.
 */
export function brokenJson(before: Bytes, after: Bytes): string | undefined {
  return /^\s*[[{]/.test(before) && jsonError(before) === undefined ? jsonError(after) : undefined;
}

/** The ways to show a value. Only `Formatted` can hide a difference. */
export type View = "Formatted" | "Raw" | "Hex";

export interface Shown {
  /** The ways to show the value, the best one first. */
  views: [View, ...View[]];
  format: "text" | "JSON" | "Kubernetes object" | "binary";
  /** The text of a view, or at least its first `lengthMax` characters. */
  text: (view: View, lengthMax?: number) => string;
  syntax: (view: View) => Syntax | undefined;
}

/** A value for display: JSON is indented, a Kubernetes object is YAML, and other binary data is a hex dump. */
export function shown(value: Bytes): Shown {
  const object = kubernetesObject(value);
  const raw = toText(value);
  const isBinary = raw === undefined || /(?![\t\n\r])\p{Cc}/u.test(raw);
  const json = isBinary || value.length > SHOWN_MAX ? undefined : indented(raw);
  const formatted = object ? stringify(object, KUBECTL).replace(/\n$/, "") : json;
  const text = (view: View, lengthMax = Infinity) => {
    // Each byte takes at least one character of a dump or of an escaped text.
    const start = value.slice(0, lengthMax + 1) as Bytes;
    return view === "Hex"
      ? hexDump(start)
      : ((view === "Formatted" ? formatted : undefined) ?? raw ?? readable(start));
  };
  if (object) {
    const syntax = (view: View) => (view === "Formatted" ? "YAML" : undefined);
    return { views: ["Formatted", "Raw", "Hex"], format: "Kubernetes object", text, syntax };
  }
  if (isBinary) {
    return { views: ["Hex", "Raw"], format: "binary", text, syntax: () => undefined };
  }
  const syntax = (view: View) => (view === "Hex" ? undefined : json === undefined ? syntaxOf(raw) : "JSON");
  return json === undefined
    ? { views: ["Raw", "Hex"], format: "text", text, syntax }
    : { views: ["Formatted", "Raw", "Hex"], format: "JSON", text, syntax };
}

/** The ways to compare two values, the best one first. It shows a difference whenever there is one. */
export function commonViews(before: Bytes, after: Bytes): [View, ...View[]] {
  const sides = [before, after].filter((value) => value !== "").map(shown);
  const isFormatted = sides.length > 0 && sides.every(({ views }) => views[0] === "Formatted");
  const [one, other] = isFormatted ? sides.map((side) => side.text("Formatted")) : [];
  if (isFormatted && (one !== other || before === after)) {
    return ["Formatted", "Raw", "Hex"];
  }
  return sides.some(({ format }) => format !== "text" && format !== "JSON") ? ["Hex", "Raw"] : ["Raw", "Hex"];
}

export interface Line {
  /** `…` marks a note that stands for what is left out. */
  sign: "+" | "−" | " " | "…";
  /** It has its line break only where that could be the difference. */
  text: string;
}

/** The number of equal lines, and of characters in a long value, that are shown around a change. */
const CONTEXT_LINES = 5;
const CONTEXT_LENGTH = 200;

/** The number of bytes of long values whose dumps are compared. */
const DUMPED_MAX = SHOWN_MAX / 4;

/** The parts of two texts that are compared. */
interface Window {
  from: string;
  to: string;
  isStartCut: boolean;
  isEndCut: boolean;
}

/** Where a window of `length` begins: at 0 for short texts, and otherwise shortly before the first difference. */
function startOf(before: string, after: string, length: number): number {
  if (before === after || Math.max(before.length, after.length) <= length) {
    return 0;
  }
  let equal = 0;
  while (before[equal] === after[equal]) {
    equal += 1;
  }
  return Math.max(0, equal - CONTEXT_LENGTH);
}

function cutOut(before: string, after: string, start: number, length: number): Window {
  const end = start + length;
  const isEndCut = Math.max(before.length, after.length) > end;
  return { from: before.slice(start, end), to: after.slice(start, end), isStartCut: start > 0, isEndCut };
}

function windowOf(before: Bytes, after: Bytes, view: View): Window {
  if (view === "Hex") {
    // Cut the bytes, because a dump of megabytes takes seconds.
    const start = 16 * Math.floor(startOf(before, after, DUMPED_MAX) / 16);
    const part = cutOut(before, after, start, DUMPED_MAX);
    return { ...part, from: hexDump(part.from as Bytes, start), to: hexDump(part.to as Bytes, start) };
  }
  const [old = "", current = ""] = [before, after].map((value) => shown(value).text(view));
  const start = startOf(old, current, SHOWN_MAX);
  // Begin with a whole line, if one begins before the difference.
  const toLine = start === 0 ? 0 : old.slice(start, start + CONTEXT_LENGTH).indexOf("\n") + 1;
  return cutOut(old, current, start + toLine, SHOWN_MAX);
}

/** A long run of equal lines without its middle. */
function shortened(lines: Line[]): Line[] {
  const hidden = lines.length - 2 * CONTEXT_LINES;
  const note: Line = { sign: "…", text: `${hidden} equal lines` };
  return hidden < 2 ? lines : [...lines.slice(0, CONTEXT_LINES), note, ...lines.slice(-CONTEXT_LINES)];
}

/** The lines that were removed, added and kept. */
export function difference(before: Bytes, after: Bytes, view: View): Line[] {
  const { from, to, isStartCut, isEndCut } = windowOf(before, after, view);
  // Texts that differ too much to compare are shown one after the other.
  const changes = diffLines(from, to, { timeout: 500, maxEditLength: 5000 }) ?? [
    { value: from, removed: true, added: false },
    { value: to, removed: false, added: true },
  ];
  const lastLines = [from, to].map((text) => text.slice(text.lastIndexOf("\n") + 1));
  const lines = changes.flatMap(({ value, added, removed }): Line[] => {
    const sign = added ? "+" : removed ? "−" : " ";
    const part = (value.match(/[^\n]*\n|[^\n]+/g) ?? []).map((line): Line => {
      const text = line.replace(/\n$/, "");
      return { sign, text: sign !== " " && (text === "" || lastLines.includes(text)) ? line : text };
    });
    return sign === " " ? shortened(part) : part;
  });
  const note = (text: string, isNeeded: boolean): Line[] => (isNeeded ? [{ sign: "…", text }] : []);
  return [
    ...note("The value is the same.", before === after),
    ...note("The beginnings of these long values are equal.", isStartCut),
    ...lines,
    ...note("The rest of these long values is not compared.", isEndCut),
  ];
}

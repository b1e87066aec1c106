/** Values for display, and the difference between two of them. */
import { type Change, diffLines } from "diff";
import { stringify } from "yaml";
import { type Bytes, hexDump, toText } from "./bytes";
import { type Syntax, syntaxOf } from "./highlight";
import { kubernetesObject } from "./kubernetes/decode";

/** The number of bytes that are shown of a long value. */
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

export interface Shown {
  text: string;
  format: "text" | "JSON" | "Kubernetes object" | "binary";
  syntax: Syntax | undefined;
  isCut: boolean;
}

/** A value for display: JSON is indented, a Kubernetes object is YAML, and other binary data is a hex dump. */
export function shown(value: Bytes): Shown {
  const object = kubernetesObject(value);
  if (object) {
    const yaml = stringify(object, KUBECTL).replace(/\n$/, "");
    const isCut = yaml.length > SHOWN_MAX;
    return { text: yaml.slice(0, SHOWN_MAX), format: "Kubernetes object", syntax: "YAML", isCut };
  }
  const isCut = value.length > SHOWN_MAX;
  const text = toText(value);
  if (text === undefined || /(?![\t\n\r])\p{Cc}/u.test(text)) {
    return {
      text: hexDump(value.slice(0, SHOWN_MAX / 4) as Bytes),
      format: "binary",
      syntax: undefined,
      isCut: value.length > SHOWN_MAX / 4,
    };
  }
  const json = isCut ? undefined : indented(text);
  if (json !== undefined) {
    return { text: json, format: "JSON", syntax: "JSON", isCut };
  }
  return { text: text.slice(0, SHOWN_MAX), format: "text", syntax: syntaxOf(text), isCut };
}

/** Lines that were added and removed; undefined if the values differ too much to compare. */
export function difference(before: Bytes, after: Bytes): Change[] | undefined {
  return diffLines(shown(before).text, shown(after).text, { timeout: 500, maxEditLength: 5000 });
}

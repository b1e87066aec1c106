/**
 * Writes the files of `quoratectl export`: a flat mapping from keys to values, as YAML or JSON.
 *
 * The library `yaml` is not used here: it quotes and folds differently, and both exports must have the same bytes, so
 * that a file in version control changes only with its keys.
 *
 * quoratectl refuses keys that are not UTF-8. Here they get YAML's tag `!!binary`, which its import refuses, too, so
 * that it never writes such a key under another name.
 */
import { abbreviated, type Bytes, fromText, toBase64, toText } from "../bytes";

export type Style = "yaml" | "json";

/** The limits of a file, which the page holds in memory. They apply in both directions. */
export const FILE_BYTES_MAX = 32 << 20;
export const FILE_KEYS_MAX = 100_000;

/** YAML requires a `?` before a key of more than 1024 characters. Keys above this size are written with a `?`. */
const PLAIN_KEY_BYTES_MAX = 1000;

/** Plain words that YAML parsers read as something other than a string. */
const TYPED_WORD = /^(true|false|yes|no|on|off|y|n|null|nan)$/i;

/** Characters that a parser refuses or changes. */
const ALTERED = /[\x7f-\x9f\u2028\u2029\ufeff\ufffe\uffff]/g;

function printable(bytes: Bytes): string | undefined {
  const text = toText(bytes);
  return text !== undefined && text.search(ALTERED) < 0 ? text : undefined;
}

/** A JSON string, which is also a YAML string in double quotes. */
const quoted = (text: string): string =>
  JSON.stringify(text).replace(ALTERED, (it) => `\\u${it.charCodeAt(0).toString(16).padStart(4, "0")}`);

/** Whether YAML reads the bare text as a string. */
const isPlain = (text: string): boolean =>
  /^[\p{Alphabetic}/_]/u.test(text) &&
  !/[^\p{Alphabetic}\p{N}/_.+@%=-]/u.test(text) &&
  !TYPED_WORD.test(text);

/** The text as a block of lines; undefined if it has only one line, or if a parser would change it. */
function block(text: string): string | undefined {
  const hasLineEnd = text.endsWith("\n");
  const lines = (hasLineEnd ? text.slice(0, -1) : text).split("\n");
  const isSafe =
    lines.length > 1 &&
    lines.at(-1) !== "" &&
    !/^\s|[^\P{Cc}\n\t]/u.test(text) &&
    lines.every((line) => line === "" || line.trim() !== "");
  return isSafe
    ? [hasLineEnd ? "|" : "|-", ...lines.map((line) => line && `  ${line}`)].join("\n")
    : undefined;
}

function yamlValue(value: Bytes): string {
  const text = printable(value);
  if (text === undefined) {
    return `{base64: "${toBase64(value)}"}`;
  }
  return isPlain(text) ? text : (block(text) ?? quoted(text));
}

function yamlEntry(key: Bytes, value: Bytes): string {
  const text = toText(key);
  // Without quotes, `a=b: c` is also a line of a `.env` file.
  const isBare = text !== undefined && isPlain(text) && !text.includes("=");
  const name = text === undefined ? `!!binary "${toBase64(key)}"` : isBare ? text : quoted(text);
  const isLong = fromText(name).length > PLAIN_KEY_BYTES_MAX;
  return `${isLong ? `? ${name}\n` : name}: ${yamlValue(value)}\n`;
}

function jsonEntry(key: Bytes, value: Bytes): string {
  const [name, text] = [toText(key), printable(value)];
  if (name === undefined) {
    throw new Error(`The key ${abbreviated(key)} is not text, so JSON cannot hold it. Export as YAML.`);
  }
  return `  ${quoted(name)}: ${text === undefined ? `{"base64": "${toBase64(value)}"}` : quoted(text)}`;
}

/** Writes a document key by key. */
export class Writer {
  keys = 0;
  /** The number of keys that are not UTF-8. */
  binaryKeys = 0;
  /** The size of the document, with room for its end. */
  bytes = 3;
  private readonly parts: string[] = [];

  constructor(private readonly style: Style) {}

  write(key: Bytes, value: Bytes): void {
    const start = this.keys === 0 ? "{\n" : ",\n";
    const part = this.style === "json" ? start + jsonEntry(key, value) : yamlEntry(key, value);
    this.parts.push(part);
    this.keys += 1;
    this.binaryKeys += toText(key) === undefined ? 1 : 0;
    this.bytes += fromText(part).length;
  }

  finish(): string {
    return this.keys === 0 ? "{}\n" : this.parts.join("") + (this.style === "json" ? "\n}\n" : "");
  }
}

/**
 * Reads the files of an export, and what people make of them in an editor: a flat mapping in YAML or JSON.
 *
 * A file has the same meaning as for `quoratectl import`, or is refused with its line. That command also reads nested
 * mappings, lists, anchors and other formats.
 */
import { abbreviated, type Bytes, EMPTY, fromBase64, fromText } from "../bytes";
import * as format from "../format";
import { FILE_BYTES_MAX, FILE_KEYS_MAX } from "./document";

const USE_QUORATECTL = "Use quoratectl import for this file.";

/** The names of files whose lines can pass for YAML, but mean something else. */
const OTHER_FORMAT =
  /\.(properties|toml|env|ini|cnf|hcl|tf|tfvars|hocon|xml|csv|tsv)\b(?!.*\.(ya?ml|json)\b)/i;

/** The escapes of YAML that stand for one character. JSON has some of them. */
const ESCAPES = new Map(
  Array.from('0abtnvfre "/\\N_LP', (letter, at) => [
    letter,
    '\0\x07\b\t\n\v\f\r\x1b "/\\\x85\xa0\u2028\u2029'.charAt(at),
  ]),
);
const ESCAPE = /\\(x[\da-fA-F]{2}|u[\da-fA-F]{4}|U[\da-fA-F]{8}|.)/gs;

/** The beginning of something other than a plain YAML scalar, such as a list, an anchor or a tag. */
const INDICATOR = /^([[\]{},#&*!|>%@`]|[-?:]([ \t]|$))/;

/** A position in a text, and the keys before it. */
class Reader {
  at = 0;
  readonly entries = new Map<Bytes, Bytes>();

  constructor(readonly text: string) {}

  refusal(reason: string, at = this.at): Error {
    return new Error(`Line ${this.text.slice(0, at).split("\n").length}: ${reason}`);
  }

  expected(what: string): Error {
    if (this.at === this.text.length) {
      return this.refusal(`expected ${what}, but the file ends.`);
    }
    const hint = "The console reads only flat mappings, like its exports. For others, use quoratectl import.";
    return this.refusal(`expected ${what}. ${hint}`);
  }

  /** Skips and returns what the sticky `pattern` matches here. */
  take(pattern: RegExp): string | undefined {
    pattern.lastIndex = this.at;
    const found = pattern.exec(this.text)?.[0];
    this.at += found?.length ?? 0;
    return found;
  }

  expect(pattern: RegExp, what: string): string {
    const found = this.take(pattern);
    if (found === undefined) {
      throw this.expected(what);
    }
    return found;
  }

  /** Adds the key that is defined at the position `start`. */
  add(key: Bytes, value: Bytes, start: number): void {
    if (key === EMPTY) {
      throw this.refusal("the key is empty.", start);
    }
    if (this.entries.has(key)) {
      throw this.refusal(`duplicate key ${abbreviated(key)}.`, start);
    }
    if (this.entries.set(key, value).size > FILE_KEYS_MAX) {
      throw new Error(`The file has more than ${format.count(FILE_KEYS_MAX)} keys. ${USE_QUORATECTL}`);
    }
  }

  /** Reads a string in single or double quotes; undefined if none begins here. */
  quoted(quotes: RegExp): string | undefined {
    const quote = this.take(quotes);
    if (quote === undefined) {
      return undefined;
    }
    // A loop, because one pattern for the whole string overflows the stack on megabytes.
    const [start, escaped] = [this.at, quote === '"' ? /\\[^\n]/y : /''/y];
    do {
      this.take(quote === '"' ? /[^"\\\n]*/y : /[^'\n]*/y);
    } while (this.take(escaped));
    const content = this.text.slice(start, this.at);
    this.expect(/["']/y, "the closing quote on the same line");
    return quote === '"' ? this.unescaped(content) : content.replaceAll("''", "'");
  }

  private unescaped(content: string): string {
    const text = content.replace(ESCAPE, (whole, name: string) => {
      const code = parseInt(name.slice(1), 16);
      const character = code <= 0x10ffff ? String.fromCodePoint(code) : ESCAPES.get(name);
      if (character === undefined) {
        throw this.refusal(`invalid escape ${whole}.`);
      }
      return character;
    });
    if (/\p{Cs}/u.test(text)) {
      throw this.refusal("an escape is half of a surrogate pair.");
    }
    return text;
  }

  base64(): Bytes {
    const text = (this.quoted(/["']/y) ?? this.take(/[^\s:,}]*/y) ?? "").replace(/[ \t\n]/g, "");
    const isValid = text.length % 4 === 0 && !/[^A-Za-z\d+/]/.test(text.replace(/==?$/, ""));
    // `atob` ignores stray bits in the last group.
    if (!isValid || btoa(atob(text.slice(-4))) !== text.slice(-4)) {
      throw this.refusal("invalid base64.");
    }
    return fromBase64(text);
  }

  /** Reads `{base64: …}`; undefined if something else begins here. */
  wrapped(): Bytes | undefined {
    if (!this.take(/\{\s*("base64"\s*:|base64 *: )\s*/y)) {
      return undefined;
    }
    // quoratectl takes `{base64: true}` for a nested key.
    if (this.take(/(true|false|null)\b/iy) || /[,}]/.test(this.text.charAt(this.at))) {
      throw this.expected("base64 in quotes");
    }
    const bytes = this.base64();
    this.expect(/\s*\}/y, "} after the base64");
    return bytes;
  }

  /** The bytes of a value without quotes. */
  literal(text: string): Bytes {
    if (["~", "null", "Null", "NULL"].includes(text)) {
      throw this.refusal('the value is null. Write "" for an empty value, or remove the key.');
    }
    return fromText(text);
  }
}

function jsonValue(reader: Reader): Bytes {
  const text = reader.quoted(/"/y);
  if (text !== undefined) {
    return fromText(text);
  }
  const word = /true|false|null|-?\d+(\.\d+)?([eE][+-]?\d+)?/y;
  return reader.wrapped() ?? reader.literal(reader.expect(word, "a string, a number or a boolean"));
}

/** Reads the rest of an object. `JSON.parse` would round numbers and drop duplicate keys. */
function readJson(reader: Reader): void {
  while (!reader.take(/\s*\}/y)) {
    reader.take(/\s*/y);
    const [start, name] = [reader.at, reader.quoted(/"/y)];
    if (name === undefined) {
      throw reader.expected("a key in double quotes");
    }
    reader.expect(/\s*:\s*/y, "a colon");
    reader.add(fromText(name), jsonValue(reader), start);
    reader.take(/\s*/y);
    reader.expect(/,|(?=\})/y, "a comma or }");
  }
  reader.expect(/\s*$/y, "the end of the file");
}

/** Reads a YAML scalar without quotes. It ends before a colon with a space, a comment, or the end of the line. */
function plain(reader: Reader, what: string): string {
  const start = reader.at;
  const line = reader.take(/[^\n]*/y) ?? "";
  reader.at = start;
  if (INDICATOR.test(line) || /^[ \t]/.test(line)) {
    throw reader.expected(what);
  }
  const found = line.search(/:([ \t]|$)|[ \t]#/);
  let end = found < 0 ? line.length : found;
  while (line[end - 1] === " " || line[end - 1] === "\t") {
    end -= 1;
  }
  reader.at += end;
  return line.slice(0, end);
}

const endLine = (reader: Reader) => reader.expect(/([ \t]+(#[^\n]*)?)?(\n|$)/y, "the end of the line");

/** Reads the lines after `|` or `|-`. */
function block(reader: Reader, keepsLineEnd: boolean): string {
  const start = reader.at;
  reader.take(/\n*/y);
  const indent = reader.take(/ +/y)?.length ?? 0;
  if (indent > 0 && reader.take(/(?=\n)/y) !== undefined) {
    throw reader.expected("text in the first line of the block");
  }
  reader.at = start;
  const pattern = new RegExp(` {${Math.max(indent, 1)}}[^\\n]*\\n?| *\\n`, "y");
  const lines: string[] = [];
  for (let line = reader.take(pattern); line !== undefined; line = reader.take(pattern)) {
    lines.push(line.slice(indent) || (line.endsWith("\n") ? "\n" : ""));
  }
  while (lines.at(-1) === "\n" || lines.at(-1) === "") {
    lines.pop();
  }
  const text = lines.join("");
  return !keepsLineEnd && text.endsWith("\n") ? text.slice(0, -1) : text;
}

function yamlKey(reader: Reader): Bytes {
  if (reader.take(/!!binary +/y)) {
    return reader.base64();
  }
  const quoted = reader.quoted(/["']/y);
  const name = quoted ?? plain(reader, "key: value");
  // quoratectl reads these as a merge key, the mark of a document, and a line of a .env file.
  if (
    quoted === undefined &&
    (/^(<<$|--- |\.\.\. )/.test(name) || (name.includes("=") && /[ "']/.test(name)))
  ) {
    throw reader.expected("this key in quotes");
  }
  return fromText(name);
}

/** Reads a value with the end of its last line. */
function yamlValue(reader: Reader): Bytes {
  const mark = reader.take(/[ \t]+\|-?/y);
  if (mark !== undefined) {
    endLine(reader);
    return fromText(block(reader, !mark.endsWith("-")));
  }
  let value = EMPTY;
  if (reader.take(/[ \t]+(?=[^ \t\n#])/y)) {
    const text = reader.quoted(/["']/y);
    value =
      text !== undefined
        ? fromText(text)
        : reader.take(/!!binary +(?![|>])/y)
          ? reader.base64()
          : (reader.wrapped() ?? reader.literal(plain(reader, "text as the value")));
  }
  endLine(reader);
  return value;
}

function skipComments(reader: Reader): void {
  while (reader.take(/[ \t]*(#[^\n]*)?(\n|$)/y)) {
    // The condition has skipped a line.
  }
}

function readYaml(reader: Reader): void {
  for (skipComments(reader); reader.at < reader.text.length; skipComments(reader)) {
    const [start, isExplicit] = [reader.at, reader.take(/\? +/y) !== undefined];
    const key = yamlKey(reader);
    reader.expect(isExplicit ? /[ \t]*\n:(?=\s|$)/y : /[ \t]*:(?=\s|$)/y, "key: value");
    reader.add(key, yamlValue(reader), start);
  }
}

/** Decodes UTF-8, or UTF-16 with a byte-order mark. Guessing another encoding could store wrong data. */
function decode(file: Uint8Array): string {
  const mark = ((file[0] ?? 0) << 8) | (file[1] ?? 0);
  const encoding = mark === 0xfffe ? "utf-16le" : mark === 0xfeff ? "utf-16be" : "utf-8";
  try {
    return new TextDecoder(encoding, { fatal: true }).decode(file);
  } catch {
    const line = new TextDecoder(encoding).decode(file).split("\ufffd", 1).join().split("\n").length;
    throw new Error(
      `Line ${line} is not ${encoding === "utf-8" ? "UTF-8" : "UTF-16"}. Save the file as UTF-8.`,
    );
  }
}

/** The keys and values of a file. Its format is detected from the content. */
export async function parse(file: Blob, name = ""): Promise<Map<Bytes, Bytes>> {
  const extension = OTHER_FORMAT.exec(name)?.[0];
  if (extension) {
    const hint = "quoratectl import also reads TOML, .properties and .env files.";
    throw new Error(`The console reads YAML and JSON, not ${extension} files. ${hint}`);
  }
  if (file.size > FILE_BYTES_MAX) {
    throw new Error(`The file is larger than ${FILE_BYTES_MAX >> 20} MiB. ${USE_QUORATECTL}`);
  }
  const text = decode(new Uint8Array(await file.arrayBuffer()));
  // Normalize line ends, and remove the byte-order marks that concatenated files have in the middle.
  const reader = new Reader(text.replace(/\r\n?/g, "\n").replaceAll("\n\ufeff", "\n"));
  if (reader.text.includes("\0")) {
    const reason = "found a NUL character. Save the file as UTF-8, or as UTF-16 with a byte-order mark.";
    throw reader.refusal(reason, reader.text.indexOf("\0"));
  }
  skipComments(reader);
  reader.take(/---[ \t]*\n/y);
  if (reader.take(/\s*\{/y)) {
    readJson(reader);
  } else {
    readYaml(reader);
  }
  return reader.entries;
}

/**
 * Keys and values. They are bytes, not text, and are kept as strings whose characters are 0 to 255: such strings sort
 * like the store, and work as keys of a Map.
 */
import { type Mark, marksOf, split, splitBinary } from "./marks";

export type Bytes = string & { readonly __bytes: true };

export const EMPTY = "" as Bytes;

/** The `range_end` of a range without an end. */
export const OPEN_END = "\0" as Bytes;

export const fromBase64 = (text: string): Bytes => atob(text) as Bytes;
export const toBase64 = (bytes: Bytes): string => btoa(bytes);

/** The number of bytes that are converted in one call. Far more arguments would overflow the stack. */
const ARGUMENTS_MAX = 8192;

/** ASCII needs no conversion between text and bytes. */
const isAscii = (text: string): boolean => !/[\x80-\uffff]/.test(text);

export function fromText(text: string): Bytes {
  if (isAscii(text)) {
    return text as Bytes;
  }
  const [encoded, parts] = [new TextEncoder().encode(text), [] as string[]];
  for (let at = 0; at < encoded.length; at += ARGUMENTS_MAX) {
    parts.push(Reflect.apply(String.fromCharCode, null, encoded.subarray(at, at + ARGUMENTS_MAX)));
  }
  return parts.join("") as Bytes;
}

export function toArray(bytes: Bytes): Uint8Array {
  const array = new Uint8Array(bytes.length);
  for (let at = 0; at < bytes.length; at += 1) {
    array[at] = bytes.charCodeAt(at);
  }
  return array;
}

/** The beginning of a longer value, without the first bytes of a UTF-8 character that it may end in. */
export const wholeCharacters = (bytes: Bytes): Bytes =>
  bytes.replace(/([\xc2-\xf4]|[\xe0-\xf4][\x80-\xbf]|[\xf0-\xf4][\x80-\xbf]{2})$/, "") as Bytes;

/** The bytes as text; undefined if they are not UTF-8. */
export function toText(bytes: Bytes): string | undefined {
  if (isAscii(bytes)) {
    return bytes;
  }
  try {
    return new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(toArray(bytes));
  } catch {
    return undefined;
  }
}

/**
 * `text` with "\n" as its line ending, as in a form field, and its original line ending. Undefined if the line endings
 * are mixed: saving the field would change lines that the user has not touched.
 */
export function fieldText(text: string): { text: string; lineEnd: string } | undefined {
  const lineEnd = text.includes("\r\n") ? "\r\n" : "\n";
  const plain = text.replaceAll("\r\n", "\n");
  const isSame = !plain.includes("\r") && plain.replaceAll("\n", lineEnd) === text;
  return isSame ? { text: plain, lineEnd } : undefined;
}

const hex = (byte: number): string => byte.toString(16).padStart(2, "0");

/** The bytes as the plain parts and the marks of one line. */
export function lineParts(bytes: Bytes): (string | Mark)[] {
  const text = toText(bytes);
  return text === undefined ? splitBinary(bytes) : split(text, marksOf(text, "line"));
}

const joined = (parts: (string | Mark)[]): string =>
  parts.map((part) => (typeof part === "string" ? part : part.sign)).join("");

/** The bytes as text on one line. Different bytes give texts that look different. */
export const readable = (bytes: Bytes): string => joined(lineParts(bytes));

export const readableText = (text: string): string => readable(fromText(text));

/** Longer names are shown without their middle. */
const NAME_BYTES_MAX = 1024;
const NAME_PART_BYTES = 100;

/** A checksum of eight digits (FNV-1a). */
function checksum(bytes: Bytes): string {
  let sum = 0x811c9dc5;
  for (let at = 0; at < bytes.length; at += 1) {
    sum = Math.imul(sum ^ bytes.charCodeAt(at), 0x01000193);
  }
  return (sum >>> 0).toString(16).padStart(8, "0");
}

/** Like `lineParts`, for a name that may have megabytes. A checksum stands for its middle, where it may differ. */
export function nameParts(name: Bytes): (string | Mark)[] {
  if (name.length <= NAME_BYTES_MAX) {
    return lineParts(name);
  }
  const start = wholeCharacters(name.slice(0, NAME_PART_BYTES) as Bytes);
  const end = name.slice(-NAME_PART_BYTES).replace(/^[\x80-\xbf]{1,3}/, "") as Bytes;
  return [...lineParts(start), { character: "", sign: `…${checksum(name)}…` }, ...lineParts(end)];
}

/** Like `readable`, for a name that may have megabytes. */
export const abbreviated = (name: Bytes): string => joined(nameParts(name));

/** The first key after all keys that begin with `prefix`. */
export function prefixEnd(prefix: Bytes): Bytes {
  const stem = prefix.replace(/\xff+$/, "");
  if (stem === "") {
    return OPEN_END;
  }
  return (stem.slice(0, -1) + String.fromCharCode(stem.charCodeAt(stem.length - 1) + 1)) as Bytes;
}

/** A hex dump: 16 bytes per line, with their offset and their visible characters. `bytes` begin at `offset`. */
export function hexDump(bytes: Bytes, offset = 0): string {
  const lines: string[] = [];
  for (let at = 0; at < bytes.length; at += 16) {
    const part = bytes.slice(at, at + 16);
    const digits = Array.from(part, (character) => hex(character.charCodeAt(0))).join(" ");
    const visible = part.replace(/[^ -~]/g, ".");
    lines.push(`${(offset + at).toString(16).padStart(6, "0")}  ${digits.padEnd(47)}  ${visible}`);
  }
  return lines.join("\n");
}

/** Bytes as text for a URL, percent-encoded. */
export function toUrl(bytes: Bytes): string {
  return bytes.replace(/[^A-Za-z0-9/_.~-]/g, (character) => `%${hex(character.charCodeAt(0))}`);
}

export function fromUrl(text: string): Bytes {
  const decode = (_: string, digits: string | undefined, plain: string) =>
    digits === undefined ? fromText(plain) : String.fromCharCode(parseInt(digits, 16));
  return text.replace(/%([0-9a-f]{2})|([^%]+|%)/gi, decode) as Bytes;
}

/** A key, quoted as a shell argument. */
export function shellWord(key: Bytes): string {
  const text = toText(key);
  if (text !== undefined && /^[\w/.:@%+=,-]+$/.test(text)) {
    return text;
  }
  if (text !== undefined && !/(?! )[\p{C}\p{Z}]/u.test(text)) {
    return `'${text.replace(/'/g, `'\\''`)}'`;
  }
  const escaped = key.replace(/[^ -~]|['\\]/g, (it) =>
    /[ -~]/.test(it) ? `\\${it}` : `\\x${hex(it.charCodeAt(0))}`,
  );
  return `$'${escaped}'`;
}

/** The command `quoratectl VERB KEY FLAGS…`. It is empty if the key has a zero byte, at which a shell would cut it. */
export function keyCommand(verb: string, key: Bytes, ...flags: string[]): string {
  const words = key.startsWith("-") ? [...flags, "--", shellWord(key)] : [shellWord(key), ...flags];
  return key.includes("\0") ? "" : ["quoratectl", verb, ...words].join(" ");
}

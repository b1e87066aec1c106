/**
 * Reads the files of an export, and what people make of them in an editor: a flat mapping in YAML or JSON.
 *
 * A file has the same meaning as for `quoratectl import`, or is refused with its line. That command also reads nested
 * mappings, lists, aliases and other formats.
 */
import { Composer, type CST, isMap, isScalar, Lexer, type ParsedNode, Parser, type Scalar } from "yaml";
import { abbreviated, type Bytes, EMPTY, fromBase64, fromText } from "../bytes";
import * as format from "../format";
import { FILE_BYTES_MAX, FILE_KEYS_MAX } from "./document";

const USE_QUORATECTL = "Use quoratectl import for this file.";

/** The names of files whose lines can pass for YAML, but mean something else. */
const OTHER_FORMAT =
  /\.(properties|toml|env|ini|cnf|conf|config|cfg|props|hcl|tf|tfvars|hocon|xml|csv|tsv)\b(?!.*\.(ya?ml|json)\b)/i;

/** The depth of the parser's stack for `key: {base64: text}`, with room to spare. */
const DEPTH_MAX = 8;

/** The parser holds all tokens in memory. An entry of an export has at most 16, including its spaces. */
const TOKENS_MAX = 20 * FILE_KEYS_MAX;

const BINARY = "tag:yaml.org,2002:binary";
const NULL = /^(~|null|Null|NULL)$/;

const lineAt = (text: string, at: number): number => text.slice(0, at).split("\n").length;

/** The text of a file, and how its nodes become bytes. */
class Reader {
  /** Whether the file is in braces. YAML accepts many mistakes in JSON, and would store them as text. */
  private isJson = false;

  constructor(private readonly text: string) {}

  refusal(reason: string, at: number): Error {
    return new Error(`Line ${lineAt(this.text, at)}: ${reason}`);
  }

  private expected(what: string, at: number): Error {
    const hint = "The console reads only flat mappings, like its exports. For others, use quoratectl import.";
    return this.refusal(`expected ${what}. ${hint}`, at);
  }

  /** The syntax trees of the documents. Their depth and size are checked while they grow. */
  private *trees(): Generator<CST.Token> {
    const parser = new Parser();
    let tokens = 0;
    for (const token of new Lexer().lex(this.text)) {
      yield* parser.next(token);
      tokens += 1;
      if (parser.stack.length > DEPTH_MAX) {
        throw this.expected("text as the value", parser.offset);
      }
      if (tokens > TOKENS_MAX) {
        throw new Error(`The file has too many keys or comments. ${USE_QUORATECTL}`);
      }
    }
    yield* parser.end();
  }

  /** The root of the only document. Scalars keep their spelling, and aliases are not expanded. */
  private root(): ParsedNode | null {
    // The library's check for duplicates takes quadratic time.
    const composer = new Composer({ schema: "failsafe", resolveKnownTags: false, uniqueKeys: false });
    const [document, second] = composer.compose(this.trees());
    const error = document?.errors[0];
    if (error) {
      throw this.expected(`valid YAML or JSON (${error.message})`, error.pos[0]);
    }
    if (second) {
      throw this.expected("the end of the file", second.range[0]);
    }
    return document?.contents ?? null;
  }

  private source({ range }: ParsedNode): string {
    return this.text.slice(range[0], range[1]);
  }

  private scalar(node: ParsedNode, what: string): Scalar.Parsed & { value: string } {
    if (!isScalar(node) || (node.tag !== undefined && node.tag !== BINARY)) {
      throw this.expected(what, node.range[0]);
    }
    if (this.isJson) {
      try {
        JSON.parse(this.source(node));
      } catch {
        throw this.expected(`${what}, in JSON's syntax`, node.range[0]);
      }
    }
    return node as Scalar.Parsed & { value: string };
  }

  private base64({ value, range }: Scalar.Parsed & { value: string }): Bytes {
    const text = value.replace(/[ \t\n]/g, "");
    const isValid = text.length % 4 === 0 && !/[^A-Za-z\d+/]/.test(text.replace(/==?$/, ""));
    // `atob` ignores stray bits in the last group.
    if (!isValid || btoa(atob(text.slice(-4))) !== text.slice(-4)) {
      throw this.refusal("invalid base64.", range[0]);
    }
    return fromBase64(text);
  }

  private bytes(node: Scalar.Parsed & { value: string }): Bytes {
    if (node.tag === BINARY) {
      return this.base64(node);
    }
    if (/\p{Cs}/u.test(node.value)) {
      throw this.refusal("an escape is half of a surrogate pair.", node.range[0]);
    }
    // The library adds a line break to a block at the end of a file that has none. That would corrupt a password.
    const isOpen =
      node.type?.startsWith("BLOCK") && /[^\n ]/.test(this.source(node).split("\n").at(-1) ?? "");
    return fromText(isOpen ? node.value.replace(/\n$/, "") : node.value);
  }

  private key(node: ParsedNode): Bytes {
    const key = this.scalar(node, "text as the key");
    // quoratectl reads these as a merge key, and as a line of a .env file.
    if (
      key.type === "PLAIN" &&
      !key.tag &&
      (this.isJson || key.value === "<<" || (key.value.includes("=") && /[ "']/.test(key.value)))
    ) {
      throw this.expected("this key in quotes", node.range[0]);
    }
    return this.bytes(key);
  }

  private value(node: ParsedNode): Bytes {
    const [only, other] = isMap(node) && !node.tag ? node.items : [];
    if (only?.value && !other && this.scalar(only.key, "base64").value === "base64") {
      const text = this.scalar(only.value, "base64 in quotes");
      // quoratectl takes `{base64: true}` for a nested key.
      const isTyped = text.type === "PLAIN" && (this.isJson || /^(true|false|null|)$/i.test(text.value));
      if (!isTyped && !text.tag) {
        return this.base64(text);
      }
    }
    const value = this.scalar(node, "text as the value");
    if (value.type === "PLAIN" && !value.tag && NULL.test(value.value)) {
      throw this.refusal('the value is null. Write "" for an empty value, or remove the key.', node.range[0]);
    }
    return this.bytes(value);
  }

  entries(): Map<Bytes, Bytes> {
    const entries = new Map<Bytes, Bytes>();
    const root = this.root();
    if (!root || this.source(root) === "") {
      return entries;
    }
    if (!isMap(root) || root.tag) {
      throw this.expected("key: value", root.range[0]);
    }
    if (root.items.length > FILE_KEYS_MAX) {
      throw new Error(`The file has more than ${format.count(FILE_KEYS_MAX)} keys. ${USE_QUORATECTL}`);
    }
    this.isJson = root.flow === true;
    for (const { key, value } of root.items) {
      const [name, at] = [this.key(key), key.range[0]];
      if (name === EMPTY || entries.has(name)) {
        throw this.refusal(name === EMPTY ? "the key is empty." : `duplicate key ${abbreviated(name)}.`, at);
      }
      if (!value) {
        throw this.expected("key: value", at);
      }
      entries.set(name, this.value(value));
    }
    return entries;
  }
}

/** Decodes UTF-8, or UTF-16 with a byte-order mark. Guessing another encoding could store wrong data. */
function decode(file: Uint8Array): string {
  const mark = ((file[0] ?? 0) << 8) | (file[1] ?? 0);
  const encoding = mark === 0xfffe ? "utf-16le" : mark === 0xfeff ? "utf-16be" : "utf-8";
  try {
    return new TextDecoder(encoding, { fatal: true }).decode(file);
  } catch {
    const text = new TextDecoder(encoding).decode(file);
    const line = lineAt(text, text.indexOf("\ufffd"));
    const hint = "Save the file as UTF-8, or use quoratectl import --encoding.";
    throw new Error(`Line ${line} is not ${encoding.toUpperCase()}. ${hint}`);
  }
}

/** The keys and values of a file. JSON is read as a subset of YAML. */
export async function parse(file: Blob, name = ""): Promise<Map<Bytes, Bytes>> {
  const extension = OTHER_FORMAT.exec(name)?.[0];
  if (extension) {
    const hint = "quoratectl import also reads TOML, .properties and .env files.";
    throw new Error(`The console reads YAML and JSON, not ${extension} files. ${hint}`);
  }
  if (file.size > FILE_BYTES_MAX) {
    throw new Error(`The file is larger than ${FILE_BYTES_MAX >> 20} MiB. ${USE_QUORATECTL}`);
  }
  // Normalize line ends, and remove the byte-order marks that concatenated files have in the middle.
  const text = decode(new Uint8Array(await file.arrayBuffer()))
    .replace(/\r\n?/g, "\n")
    .replaceAll("\n\ufeff", "\n");
  const reader = new Reader(text);
  if (text.includes("\0")) {
    const reason = "found a NUL character. Save the file as UTF-8, or as UTF-16 with a byte-order mark.";
    throw reader.refusal(reason, text.indexOf("\0"));
  }
  return reader.entries();
}

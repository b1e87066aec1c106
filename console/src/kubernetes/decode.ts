/** Decodes the Protocol Buffers in which the Kubernetes API server stores its objects. */
import { type Bytes, EMPTY, toBase64, toText } from "../bytes";
import { type Field, messageNamed, typeOf } from "./schema";

type Data = string | bigint | boolean | null | Data[] | Map<string, Data>;

const MAGIC = "k8s\0";

/** Messages that are nested more deeply are shown as base64. */
const LEVELS_MAX = 40;

type Raw = bigint | Bytes;

/** The fields of a message with their numbers. Throws if the bytes are no message. */
function fieldsOf(bytes: Bytes): [number, Raw][] {
  let at = 0;
  const take = (length: number): Bytes => {
    if (length < 0 || at + length > bytes.length) {
      throw new RangeError("the message is incomplete");
    }
    at += length;
    return bytes.slice(at - length, at) as Bytes;
  };
  const varint = (): bigint => {
    for (let [value, shift] = [0n, 0n]; shift < 70n; shift += 7n) {
      const byte = take(1).charCodeAt(0);
      value |= BigInt(byte & 0x7f) << shift;
      if (byte < 0x80) {
        return BigInt.asIntN(64, value);
      }
    }
    throw new RangeError("a number is too long");
  };
  const found: [number, Raw][] = [];
  while (at < bytes.length) {
    const tag = Number(varint());
    const wireType = tag & 7;
    if (tag < 8 || ![0, 1, 2, 5].includes(wireType)) {
      throw new RangeError("a tag is invalid");
    }
    const length = () => (wireType === 2 ? Number(varint()) : wireType === 1 ? 8 : 4);
    found.push([tag >>> 3, wireType === 0 ? varint() : take(length())]);
  }
  return found;
}

const bytesOf = (raw: Raw | undefined): Bytes => (typeof raw === "string" ? raw : EMPTY);
const textOf = (raw: Raw | undefined): string => toText(bytesOf(raw)) ?? toBase64(bytesOf(raw));

function time(parts: Map<number, Raw>, hasFraction: boolean): Data {
  if (parts.size === 0) {
    return null;
  }
  const seconds = new Date(Number(parts.get(1) ?? 0) * 1000).toISOString().slice(0, -5);
  const micros = String(Math.floor(Number(parts.get(2) ?? 0) / 1000)).padStart(6, "0");
  return hasFraction ? `${seconds}.${micros}Z` : `${seconds}Z`;
}

/** The messages that Kubernetes shows as a single value. */
const SCALARS: Record<string, (parts: Map<number, Raw>) => Data> = {
  "meta.v1.Time": (parts) => time(parts, false),
  "meta.v1.MicroTime": (parts) => time(parts, true),
  "api.resource.Quantity": (parts) => textOf(parts.get(1)),
  "util.intstr.IntOrString": (parts) => (parts.get(1) === 1n ? textOf(parts.get(3)) : (parts.get(2) ?? 0n)),
  "pkg.runtime.RawExtension": (parts) => textOf(parts.get(1)),
};

/** A field of an unknown type: text if it is readable, else a message if it can be one. */
function guessed(bytes: Bytes, level: number): Data {
  const text = toText(bytes);
  if (text !== undefined && !/^\p{Cc}|(?![\t\n\r])\p{Cc}/u.test(text)) {
    return text;
  }
  try {
    return decoded(bytes, "", level + 1);
  } catch {
    return toBase64(bytes);
  }
}

function dataOf(raw: Raw, type: string | undefined, level: number): Data {
  if (typeof raw === "bigint") {
    return type === "bool" ? raw !== 0n : raw;
  }
  if (type === "bytes" || level >= LEVELS_MAX) {
    return toBase64(raw);
  }
  if (type === undefined || type === "string") {
    return type === undefined ? guessed(raw, level) : textOf(raw);
  }
  const message = SCALARS[type]?.(new Map(fieldsOf(raw)));
  if (message !== undefined) {
    return message;
  }
  const fields = decoded(raw, type, level + 1);
  // A list in a map is wrapped in a message, because Protocol Buffers cannot nest them directly.
  return type.endsWith(".ExtraValue") ? (fields.get("items") ?? []) : fields;
}

function add(to: Map<string, Data>, { name, shape, type }: Field, raw: Raw, level: number): void {
  if (shape === "map") {
    const entry = new Map(fieldsOf(bytesOf(raw)));
    const map = (to.get(name) ?? new Map()) as Map<string, Data>;
    to.set(name, map.set(textOf(entry.get(1)), dataOf(entry.get(2) ?? EMPTY, type, level)));
    return;
  }
  const value = dataOf(raw, type, level);
  if (shape === "list") {
    const list = (to.get(name) ?? []) as Data[];
    list.push(value);
    to.set(name, list);
  } else if (name === "" && value instanceof Map) {
    for (const [innerName, inner] of value) {
      to.set(innerName, inner);
    }
  } else if (shape === "single" || value) {
    to.set(name, value);
  }
}

const METADATA: Field = { name: "metadata", shape: "single", type: "meta.v1.ObjectMeta" };

/** Decodes a message. Unknown fields are named by their numbers. */
function decoded(bytes: Bytes, type: string, level: number): Map<string, Data> {
  const message = messageNamed(type);
  const found = new Map<string, Data>();
  const unknown = new Map<number, Data[]>();
  for (const [number, raw] of fieldsOf(bytes)) {
    // Every stored object begins with its metadata, even if its kind is unknown.
    const field = message?.get(number) ?? (level === 0 && number === 1 ? METADATA : undefined);
    if (field === undefined) {
      const values = unknown.get(number) ?? [];
      values.push(dataOf(raw, undefined, level));
      unknown.set(number, values);
    } else if (field.name !== "managedFields") {
      add(found, field, raw, level);
    }
  }
  for (const [number, values] of unknown) {
    found.set(`field ${number}`, values.length === 1 ? (values[0] as Data) : values);
  }
  return found;
}

/** The object as kubectl shows it, which omits `managedFields`; undefined if `value` is no Kubernetes object. */
export function kubernetesObject(value: Bytes): Map<string, Data> | undefined {
  if (!value.startsWith(MAGIC)) {
    return undefined;
  }
  try {
    const envelope = new Map(fieldsOf(value.slice(MAGIC.length) as Bytes));
    const head = new Map(fieldsOf(bytesOf(envelope.get(1))));
    const [apiVersion, kind] = [textOf(head.get(1)), textOf(head.get(2))];
    const fields = decoded(bytesOf(envelope.get(2)), typeOf(apiVersion, kind), 0);
    return kind === "" ? undefined : new Map([["apiVersion", apiVersion], ["kind", kind], ...fields]);
  } catch {
    return undefined;
  }
}

/**
 * The fields of Kubernetes's messages, which their binary form does not name.
 *
 * In schema.txt, the name of a message is followed by a word for each field: its number, its name, a sign for its
 * shape, and its type. A field without a name is inlined. A type without a group is in the group of its message.
 */
import text from "./schema.txt";

const SHAPES = { ":": "single", "?": "omitted if zero", "[": "list", "{": "map" } as const;

export interface Field {
  name: string;
  shape: (typeof SHAPES)[keyof typeof SHAPES];
  type: string;
}

export type Message = Map<number, Field>;

function parse(): Map<string, Message> {
  const all = new Map<string, Message>();
  let [group, message]: [string, Message] = ["", new Map()];
  for (const word of text.replace(/^#.*/, "").trim().split(/\s+/)) {
    const [, number, name = "", sign, type = ""] = /^(\d+)(.*?)([:?[{])(.+)$/.exec(word) ?? [];
    if (number === undefined) {
      [group, message] = [word.replace(/\w+$/, ""), new Map()];
      all.set(word, message);
    } else {
      const shape = SHAPES[sign as keyof typeof SHAPES];
      message.set(Number(number), { name, shape, type: /^[A-Z]/.test(type) ? group + type : type });
    }
  }
  return all;
}

let messages: Map<string, Message> | undefined;

/** The message with a name such as `apps.v1.Deployment`; undefined if it is unknown. */
export function messageNamed(name: string): Message | undefined {
  messages ??= parse();
  return messages.get(name);
}

/** The name of the message of an object. The group `rbac.authorization.k8s.io` is called `rbac`, for example. */
export function typeOf(apiVersion: string, kind: string): string {
  const [version, group = "core"] = apiVersion.split("/").reverse();
  return `${group.split(".")[0]}.${version}.${kind}`;
}

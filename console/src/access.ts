/** Roles and their permissions, and what they allow the user to read. */
import { get, post } from "./api";
import { type Bytes, EMPTY, fromBase64, OPEN_END, prefixEnd } from "./bytes";
import { type Folder, folder } from "./tree";

/** A permission of a role. The range is as in a `Folder`. */
export interface Grant {
  type: "READ" | "WRITE" | "READWRITE";
  start: Bytes;
  end: Bytes;
}

/** The path of the folder that `key` is in. */
export const parentPath = (key: Bytes): Bytes => key.slice(0, key.lastIndexOf("/") + 1) as Bytes;

/** The path of the innermost folder that has all of `keys`. */
export function commonFolder(keys: Bytes[]): Bytes {
  const narrowed = (path: Bytes, key: Bytes) => {
    let length = 0;
    while (length < path.length && path[length] === key[length]) {
      length += 1;
    }
    return parentPath(path.slice(0, length) as Bytes);
  };
  return keys.reduce(narrowed, keys[0] ?? EMPTY);
}

export const everything = (): Folder => folder(EMPTY, "\0" as Bytes, OPEN_END);

const ROOT_GRANT: Grant = { type: "READWRITE", start: "\0" as Bytes, end: OPEN_END };

export async function rolesOf(name: string): Promise<string[]> {
  return (await post<{ roles?: string[] }>("v3/auth/user/get", { name })).roles ?? [];
}

/** A permission in the form of the JSON gateway. */
interface Permission {
  permType?: Grant["type"];
  key?: string;
  range_end?: string;
}

function grantOf({ permType = "READ", key = "", range_end }: Permission): Grant {
  // No key is empty, and a request for the empty key is invalid.
  const start = fromBase64(key) || ROOT_GRANT.start;
  return { type: permType, start, end: range_end ? fromBase64(range_end) : (`${start}\0` as Bytes) };
}

export async function grantsOfRole(role: string): Promise<Grant[]> {
  if (role === "root") {
    return [ROOT_GRANT];
  }
  const { perm = [] } = await post<{ perm?: Permission[] }>("v3/auth/role/get", { role });
  return perm.map(grantOf);
}

/** The permissions of the current `user`, which is null without authentication. Unlike roles, they need no majority. */
export async function grantsOf(user: string | null): Promise<Grant[]> {
  if (user === null || user === "root") {
    return [ROOT_GRANT];
  }
  return (await get<{ permissions: Permission[] }>("session")).permissions.map(grantOf);
}

/**
 * What `grants` allow reading below `base`, such as `redis/0/`: whole prefixes and single names, without `base`. The
 * prefix is empty if they allow everything.
 */
export function namesBelow(grants: Grant[], base: Bytes): { prefixes: Bytes[]; names: Bytes[] } {
  const readable = grants.filter((grant) => grant.type !== "WRITE");
  const covers = (prefix: Bytes) => (it: Grant) =>
    it.start <= prefix && (it.end === OPEN_END || prefixEnd(prefix) <= it.end);
  const starts = [...new Set([base, ...readable.map((it) => it.start)])].filter((it) => it.startsWith(base));
  const whole = starts.filter((start) => readable.some(covers(start)));
  const isOutermost = (start: Bytes) => !whole.some((it) => it !== start && start.startsWith(it));
  const single = starts.filter((start) => start !== base && !whole.includes(start));
  const relative = (all: Bytes[]) =>
    all
      .filter(isOutermost)
      .sort()
      .map((start) => start.slice(base.length) as Bytes);
  return { prefixes: relative(whole), names: relative(single) };
}

/** Whether all keys of `inner` are in `outer`, too. */
const contains = (outer: Folder, inner: Folder): boolean =>
  outer.start <= inner.start &&
  (outer.end === OPEN_END || (inner.end !== OPEN_END && inner.end <= outer.end));

/** All keys or, for a user without the role root, each range that the user may read. */
export async function readableRoots(user: string | null): Promise<Folder[]> {
  const ranges = (await grantsOf(user))
    .filter((grant) => grant.type !== "WRITE")
    .map(({ start, end }) => folder(parentPath(start), start, end));
  // Drop ranges that others contain, because several roles may permit the same keys. Keep the first duplicate.
  const isLargest = (range: Folder, index: number): boolean =>
    !ranges.some((it, at) => at !== index && contains(it, range) && (at < index || !contains(range, it)));
  const sorted = ranges.filter(isLargest).sort((one, other) => (one.start < other.start ? -1 : 1));
  // Trim overlaps: a range begins no earlier than the previous one ends.
  return sorted.map((range, index) => {
    const end = sorted[index - 1]?.end ?? EMPTY;
    return end > range.start ? folder(parentPath(end), end, range.end) : range;
  });
}

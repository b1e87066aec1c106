/** Which keys the user may read: the roots of the tree. */
import { post } from "./api";
import { type Bytes, EMPTY, fromBase64, OPEN_END } from "./bytes";
import { type Folder, folder } from "./tree";

interface Permission {
  permType?: "READ" | "WRITE" | "READWRITE";
  key?: string;
  range_end?: string;
}

/** The path of the folder that `key` is in. */
export const parentPath = (key: Bytes): Bytes => key.slice(0, key.lastIndexOf("/") + 1) as Bytes;

export const everything = (): Folder => folder(EMPTY, "\0" as Bytes, OPEN_END);

async function permissions(user: string): Promise<Permission[] | undefined> {
  const { roles = [] } = await post<{ roles?: string[] }>("v3/auth/user/get", { name: user });
  if (roles.includes("root")) {
    return undefined;
  }
  const found = roles.map((role) => post<{ perm?: Permission[] }>("v3/auth/role/get", { role }));
  return (await Promise.all(found)).flatMap(({ perm = [] }) => perm);
}

/** Whether all keys of `inner` are in `outer`, too. */
const contains = (outer: Folder, inner: Folder): boolean =>
  outer.start <= inner.start &&
  (outer.end === OPEN_END || (inner.end !== OPEN_END && inner.end <= outer.end));

/** All keys or, for a user without the role root, each range that the user may read. */
export async function readableRoots(user: string | null): Promise<Folder[]> {
  const found = user === null ? undefined : await permissions(user);
  if (found === undefined) {
    return [everything()];
  }
  const ranges = found
    .filter((permission) => permission.permType !== "WRITE")
    .map((permission) => {
      const start = fromBase64(permission.key ?? "");
      const end = permission.range_end ? fromBase64(permission.range_end) : (`${start}\0` as Bytes);
      return folder(parentPath(start), start, end);
    });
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

/** Redis keys and their values. */
import { type Grant, namesBelow } from "./access";
import { ApiError, type Excerpt, excerpt, post, type RawExcerpt } from "./api";
import { type Bytes, readable, toBase64, toText } from "./bytes";
import { chained, type Part } from "./pager";
import { matcher } from "./search";

export const DATABASES = 16;
export const TYPES = ["string", "hash", "list", "set", "zset", "stream"];

export interface Key {
  name: Excerpt;
  type: string;
  ttl_ms: number | null;
  length: number;
}

/** An element of a collection. `omitted` counts the cells of a large stream entry that were not sent. */
export interface Element {
  cells: Excerpt[];
  omitted: number;
}

type RawKey = Omit<Key, "name"> & { name: RawExcerpt };

const keyOf = (raw: RawKey): Key => ({ ...raw, name: excerpt(raw.name) });

/** The prefixes and single keys of a database that `grants` allow reading. */
export const readableKeys = (grants: Grant[], database: number) =>
  namesBelow(grants, `redis/${database}/` as Bytes);

export async function value(
  database: number,
  name: Bytes,
  cursor?: string,
): Promise<Part<Element, string> & { key: Key }> {
  type Raw = { key: RawKey; rows: { cells: RawExcerpt[]; omitted: number }[]; next: string | null };
  const raw = await post<Raw>("redis/value", { database, key: toBase64(name), cursor });
  const rows = raw.rows.map(({ cells, omitted }) => ({ cells: cells.map(excerpt), omitted }));
  return { key: keyOf(raw.key), rows, next: raw.next ?? undefined };
}

/** Those of `names` that exist and match. A permission for single keys does not allow listing them. */
async function namedKeys(database: number, names: Bytes[], search: string, type: string): Promise<Key[]> {
  const matches = matcher(search);
  const found: Key[] = [];
  for (const name of names.filter((it) => matches(toText(it) ?? readable(it)))) {
    try {
      found.push((await value(database, name)).key);
    } catch (error) {
      if (!(error instanceof ApiError && error.status === 404)) {
        throw error;
      }
    }
  }
  return found.filter((key) => type === "" || key.type === type);
}

/** The keys that match, among those that the user may read. An empty `type` matches all types. */
export function keys(
  database: number,
  { prefixes, names }: ReturnType<typeof readableKeys>,
  search: string,
  type: string,
) {
  const scopes = search === "" ? prefixes : [...prefixes, names];
  return chained<Bytes | Bytes[], Key, string>(scopes, async (prefix, cursor) => {
    if (Array.isArray(prefix)) {
      return { rows: await namedKeys(database, prefix, search, type), next: undefined };
    }
    const request = { database, prefix: toBase64(prefix), search, type: type || undefined, cursor };
    const raw = await post<{ keys: RawKey[]; next: string | null }>("redis/keys", request);
    const rows = raw.keys.map(keyOf);
    // SCAN has no order. Sort only a complete list, because a sorted page would suggest that keys are missing.
    if (cursor === undefined && raw.next === null) {
      rows.sort((one, other) => (one.name.bytes < other.name.bytes ? -1 : 1));
    }
    return { rows, next: raw.next ?? undefined };
  });
}

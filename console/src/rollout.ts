/** The reports of `sync --report` and of views. `crates/client/src/rollout` defines their keys and their meaning. */
import { grantsOf, namesBelow } from "./access";
import { ApiError, type Pair, range } from "./api";
import { type Bytes, OPEN_END, prefixEnd, toText } from "./bytes";

const ROOT = "quorate-reports:" as Bytes;
const PAGE_KEYS = 2000;
const ERROR_LENGTH_MAX = 1024;

/** In the order of the list. The status is unknown if the user may not read the settings. */
export const STATUSES = ["rejected", "gone", "behind", "unknown", "current"] as const;

export interface Report {
  prefix: Bytes;
  name: Bytes;
  status: (typeof STATUSES)[number];
  /** The revision that the reporter has last applied; 0 for none. */
  revision: number;
  error: string | undefined;
}

interface StoredRecord {
  revision: number;
  seen_revision: number;
  seen_keys: number;
  error?: string | null;
}

/** The greatest mod revision of the keys with a prefix, and their number. */
interface Version {
  revision: number;
  keys: number;
}

async function* pairsOf(prefix: Bytes, keysOnly: boolean): AsyncGenerator<Pair> {
  const request = {
    key: prefix || OPEN_END,
    end: prefixEnd(prefix),
    limit: PAGE_KEYS,
    keysOnly,
    revision: 0,
  };
  for (;;) {
    const page = await range(request);
    yield* page.pairs;
    const last = page.pairs.at(-1);
    if (!page.more || !last) {
      return;
    }
    request.key = `${last.key}\0` as Bytes;
    request.revision ||= page.revision;
  }
}

/** Undefined if the user may not read the prefix. */
async function versionOf(prefix: Bytes): Promise<Version | undefined> {
  const version = { revision: 0, keys: 0 };
  try {
    for await (const { modRevision } of pairsOf(prefix, true)) {
      version.revision = Math.max(version.revision, modRevision);
      version.keys += 1;
    }
    return version;
  } catch (error) {
    if (error instanceof ApiError && error.status === 403) {
      return undefined;
    }
    throw error;
  }
}

/** Undefined if the record is malformed, or describes the history from before a restore. */
function decode({ value, modRevision }: Pair): StoredRecord | undefined {
  try {
    const record: StoredRecord = JSON.parse(toText(value) ?? "");
    const hasNumbers = [record.revision, record.seen_revision, record.seen_keys].every(Number.isInteger);
    const isValid = hasNumbers && typeof (record.error ?? "") === "string";
    return isValid && record.seen_revision < modRevision ? record : undefined;
  } catch {
    return undefined;
  }
}

function statusOf(record: StoredRecord | undefined, current: Version | undefined): Report["status"] {
  if (!current) {
    return "unknown";
  }
  if (!record || record.seen_revision < current.revision || record.seen_keys !== current.keys) {
    return "behind";
  }
  return typeof record.error === "string" ? "rejected" : "current";
}

/** All reports that `user` may read, those with a problem first. */
export async function readReports(user: string | null): Promise<Report[]> {
  const pairs = new Map<string, Pair>();
  for (const prefix of namesBelow(await grantsOf(user), ROOT).prefixes) {
    for await (const pair of pairsOf((ROOT + prefix) as Bytes, false)) {
      pairs.set(pair.key.slice(ROOT.length), pair);
    }
  }
  const versions = new Map<Bytes, Version | undefined>();
  const reports: Report[] = [];
  for (const [key, pair] of pairs) {
    const at = key.lastIndexOf("#");
    if (at < 0 || !key.endsWith("/record")) {
      continue;
    }
    const prefix = key.slice(0, at) as Bytes;
    const name = key.slice(at + 1, -"/record".length) as Bytes;
    if (!versions.has(prefix)) {
      versions.set(prefix, await versionOf(prefix));
    }
    const record = decode(pair);
    const status = pairs.has(`${prefix}#${name}/alive`) ? statusOf(record, versions.get(prefix)) : "gone";
    const error = record?.error?.slice(0, ERROR_LENGTH_MAX);
    reports.push({ prefix, name, status, revision: record?.revision ?? 0, error });
  }
  return reports.sort((one, other) => STATUSES.indexOf(one.status) - STATUSES.indexOf(other.status));
}

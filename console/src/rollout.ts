/**
 * The reports of `sync --report` and of views, and the turns of `sync --max-parallel`. `crates/client/src/rollout`
 * defines their keys and their meaning.
 */
import { grantsOf, namesBelow } from "./access";
import { ApiError, type Pair, range } from "./api";
import { type Bytes, fromText, keyCommand, OPEN_END, prefixEnd, shellWord, toText } from "./bytes";

const ROOT = "quorate-reports:" as Bytes;
const PAGE_KEYS = 2000;
const ERROR_LENGTH_MAX = 1024;

/**
 * Whether an export or a rollback of the range from `start` leaves out `key`. Reports describe running machines, so
 * they are included only if the range names them.
 */
export const isSkippedReport = (start: Bytes, key: Bytes): boolean =>
  key.startsWith(ROOT) && !start.startsWith(ROOT);

/** In the order of the list. The status is unknown if the user may not read the settings. */
export const STATUSES = ["rejected", "gone", "behind", "unknown", "current"] as const;

export interface Report {
  name: Bytes;
  status: (typeof STATUSES)[number];
  /** The revision that the reporter has last applied; 0 for none. */
  revision: number;
  error: string | undefined;
  /** Whether an operator has given up on the machine, so that its failures stop nothing until it succeeds. */
  isGivenUp: boolean;
}

/** A machine's turn to apply a change. It outlasts a failure, and the machine. */
export interface Turn {
  slot: Bytes;
  /** The name of the holder, or of the slot if the turn is malformed. */
  name: Bytes;
  /** `lost` means that the holder has died, hangs or is cut off. */
  state: "applying" | "retrying" | "failed" | "lost" | "malformed";
  error: string | undefined;
  hasStoppedRollout: boolean;
}

/** What is known about the machines that follow one prefix. */
export interface Rollout {
  prefix: Bytes;
  /** Those with a problem first. */
  reports: Report[];
  turns: Turn[];
  /** The number of machines that wait for a turn. */
  waiting: number;
}

/** The keys of one prefix, by what follows `PREFIX#`. */
type Keys = Map<string, Pair>;

interface StoredRecord {
  revision: number;
  seen_revision: number;
  seen_keys: number;
  error?: string | null;
}

interface StoredTurn {
  name: string;
  error: string | undefined;
  isRetrying: boolean;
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
function decodeRecord({ value, modRevision }: Pair): StoredRecord | undefined {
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

/** Undefined if the turn is malformed. As for the machines, it needs only a name. */
function decodeTurn({ value }: Pair): StoredTurn | undefined {
  try {
    const { name, error, retrying } = JSON.parse(toText(value) ?? "");
    const text = typeof error === "string" ? error.slice(0, ERROR_LENGTH_MAX) : undefined;
    return typeof name === "string" ? { name, error: text, isRetrying: retrying === true } : undefined;
  } catch {
    return undefined;
  }
}

function stateOf(turn: StoredTurn | undefined, isAlive: boolean): Turn["state"] {
  if (!turn) {
    return "malformed";
  }
  if (!isAlive) {
    return "lost";
  }
  if (turn.error === undefined) {
    return "applying";
  }
  return turn.isRetrying ? "retrying" : "failed";
}

function turnsOf(keys: Keys): Turn[] {
  const turns: Turn[] = [];
  for (const [key, pair] of keys) {
    const slot = /^\/turns\/([^/]+)$/.exec(key)?.[1] as Bytes | undefined;
    if (slot === undefined) {
      continue;
    }
    const stored = decodeTurn(pair);
    const name = stored ? fromText(stored.name) : slot;
    const state = stateOf(stored, Boolean(keys.get(`${key}/alive`)?.lease));
    const hasStoppedRollout = state !== "applying" && state !== "retrying";
    turns.push({ slot, name, state, error: stored?.error, hasStoppedRollout });
  }
  return turns;
}

function reportsOf(keys: Keys, turns: Turn[], current: Version | undefined): Report[] {
  const reports = new Map<Bytes, Report>();
  const isGivenUp = (name: Bytes) => keys.has(`${name}/given-up`);
  for (const [key, pair] of keys) {
    if (!isRecord(key)) {
      continue;
    }
    const name = key.slice(0, -"/record".length) as Bytes;
    const record = decodeRecord(pair);
    const status = keys.has(`${name}/alive`) ? statusOf(record, current) : "gone";
    const error = record?.error?.slice(0, ERROR_LENGTH_MAX);
    reports.set(name, { name, status, revision: record?.revision ?? 0, error, isGivenUp: isGivenUp(name) });
  }
  // A turn outlasts the record of its holder.
  for (const { name, error } of turns) {
    if (!reports.has(name)) {
      reports.set(name, { name, status: "gone", revision: 0, error, isGivenUp: isGivenUp(name) });
    }
  }
  const rank = ({ status }: Report) => STATUSES.indexOf(status);
  return [...reports.values()].sort((one, other) => rank(one) - rank(other));
}

const isRecord = (key: string): boolean => !key.startsWith("/") && key.endsWith("/record");

/** The keys that `user` may read, by prefix. A prefix may contain `#`, but the rest of a key does not. */
async function readKeys(user: string | null, keysOnly: boolean): Promise<Map<Bytes, Keys>> {
  const found = new Map<Bytes, Keys>();
  for (const readable of namesBelow(await grantsOf(user), ROOT).prefixes) {
    for await (const pair of pairsOf((ROOT + readable) as Bytes, keysOnly)) {
      const at = pair.key.lastIndexOf("#");
      if (at >= 0) {
        const prefix = pair.key.slice(ROOT.length, at) as Bytes;
        found.set(prefix, (found.get(prefix) ?? new Map()).set(pair.key.slice(at + 1), pair));
      }
    }
  }
  return found;
}

/** All rollouts that `user` may read, in the order of their prefixes. */
export async function readRollouts(user: string | null): Promise<Rollout[]> {
  const rollouts: Rollout[] = [];
  for (const [prefix, keys] of await readKeys(user, false)) {
    const names = [...keys.keys()];
    const turns = turnsOf(keys);
    // A machine that has restarted is in the queue twice until its old lease expires.
    const queue = names.filter((key) => key.startsWith("/queue/")).map((key) => keys.get(key)?.value);
    if (turns.length > 0 || queue.length > 0 || names.some(isRecord)) {
      const reports = reportsOf(keys, turns, await versionOf(prefix));
      rollouts.push({ prefix, reports, turns, waiting: new Set(queue).size });
    }
  }
  return rollouts.sort((one, other) => (one.prefix < other.prefix ? -1 : 1));
}

/** The prefixes that have reporters and include one of `changed`, as far as `user` may read the reports. */
export async function followedPrefixes(user: string | null, changed: Bytes[]): Promise<Bytes[]> {
  const reported = [...(await readKeys(user, true))].filter(([, keys]) => [...keys.keys()].some(isRecord));
  const prefixes = reported.map(([prefix]) => prefix);
  return prefixes.filter((prefix) => changed.some((key) => key.startsWith(prefix))).sort();
}

/** The command that shows the rollout of `prefix`, or that gives up on the machine `givenUp`. */
export function rolloutCommand(prefix: Bytes, givenUp?: Bytes): string {
  const flags = givenUp === undefined ? [] : [`--give-up=${shellWord(givenUp)}`];
  return keyCommand("rollout", prefix, ...flags);
}

/** Calls to the member that serves this page: the JSON gateway of etcd's API, and the console's own API. */
import { signal } from "@preact/signals";
import { type Bytes, fromBase64, toBase64, wholeCharacters } from "./bytes";
import { inTurn } from "./turns";

export class ApiError extends Error {
  constructor(
    readonly status: number,
    message: string,
  ) {
    super(message);
  }
}

/** A request that got no response, so that it is unknown whether the member has received it. */
export class NoResponse extends Error {}

/**
 * Whether the member has refused a request. After a timeout (408), a cancellation (499) or a failure of the member, a
 * write may still be committed.
 */
export const isRefusal = (error: unknown): boolean =>
  error instanceof ApiError && error.status < 499 && error.status !== 408;

/** Whether a read that has failed may succeed next time. That includes a refusal for lack of memory (429). */
export const mayPass = (error: unknown): boolean => !isRefusal(error) || (error as ApiError).status === 429;

export function messageOf(error: unknown): string {
  return error instanceof Error ? error.message : String(error);
}

/** Set once a call was refused because no user is logged in. */
export const needsLogin = signal(false);

/** Counts logins and logouts. The response to a request from an earlier session says nothing about this one. */
export const sessions = signal(0);

const TIMEOUT_MS = 8000;

/** etcd's messages for a missing or expired login. The gateway returns some of them as a bad request. */
const LOGIN = /user name is empty|invalid auth token|revision of auth store is old/;

function refusal(status: number, text: string, session: number): ApiError {
  let message = text.trim() || `status ${status}`;
  try {
    message = (JSON.parse(text) as { message?: string }).message ?? message;
  } catch {
    // The body is not JSON, so use it as the message.
  }
  if (session === sessions.peek() && (status === 401 || LOGIN.test(message))) {
    needsLogin.value = true;
  }
  return new ApiError(status, message.replace(/^etcdserver: /, ""));
}

/** Replaces the browser's words for a failed request, such as "Failed to fetch". */
function noResponse(error: Error): never {
  const isLate = error.name === "TimeoutError" || error.name === "AbortError";
  throw new NoResponse(
    isLate ? "The member did not respond in time." : "The connection to the member failed.",
  );
}

async function request<T>(
  path: string,
  init: RequestInit,
  timeoutMs: number,
  stop?: AbortSignal,
): Promise<T> {
  const session = sessions.peek();
  const timeout = AbortSignal.timeout(timeoutMs);
  const signal = stop ? AbortSignal.any([timeout, stop]) : timeout;
  const response = await fetch(`api/${path}`, { credentials: "same-origin", signal, ...init }).catch(
    noResponse,
  );
  const text = await response.text().catch(noResponse);
  if (!response.ok) {
    throw refusal(response.status, text, session);
  }
  return JSON.parse(text) as T;
}

/** These requests need no majority, so they take no turns. */
export const get = <T>(path: string): Promise<T> => request(path, {}, TIMEOUT_MS);

/**
 * A browser sends a request again if its connection breaks. The id lets the member recognise a repeated write, which
 * would otherwise conflict with itself.
 */
export function post<T>(path: string, body: unknown, timeoutMs = TIMEOUT_MS): Promise<T> {
  // Unlike this, `randomUUID` is missing on pages without TLS.
  const headers = {
    "Grpc-Metadata-Quorate-Request-Id": crypto.getRandomValues(new Uint32Array(4)).join("-"),
  };
  const init = { method: "POST", headers, body: JSON.stringify(body) };
  return inTurn((stop) => request(path, init, timeoutMs, stop));
}

/** The beginning of a value that has `length` bytes. */
export interface Excerpt {
  bytes: Bytes;
  length: number;
}

export interface RawExcerpt {
  base64: string;
  length: number;
}

export function excerpt({ base64, length }: RawExcerpt): Excerpt {
  const bytes = fromBase64(base64);
  return { bytes: bytes.length < length ? wholeCharacters(bytes) : bytes, length };
}

/** A key-value pair in JSON: bytes in base64, numbers as text, and no fields with default values. */
export interface RawPair {
  key?: string;
  value?: string;
  create_revision?: string;
  mod_revision?: string;
  version?: string;
  lease?: string;
}

export interface Pair {
  key: Bytes;
  value: Bytes;
  createRevision: number;
  modRevision: number;
  version: number;
  /** The lease's id in hexadecimal; empty for none. */
  lease: string;
}

export function pair(raw: RawPair): Pair {
  return {
    key: fromBase64(raw.key ?? ""),
    value: fromBase64(raw.value ?? ""),
    createRevision: Number(raw.create_revision ?? 0),
    modRevision: Number(raw.mod_revision ?? 0),
    version: Number(raw.version ?? 0),
    lease: raw.lease ? BigInt(raw.lease).toString(16) : "",
  };
}

export interface RangeRequest {
  key: Bytes;
  end?: Bytes;
  limit?: number;
  revision?: number;
  keysOnly?: boolean;
  countOnly?: boolean;
}

interface RawRange {
  header?: { revision?: string };
  kvs?: RawPair[];
  count?: string;
  more?: boolean;
}

export interface Range {
  revision: number;
  pairs: Pair[];
  count: number;
  more: boolean;
}

/** Reads are serializable, because linearizable ones fail while the majority is lost. */
function rawRequest(request: RangeRequest): object {
  return {
    serializable: true,
    key: toBase64(request.key),
    range_end: request.end === undefined ? undefined : toBase64(request.end),
    limit: request.limit,
    revision: request.revision,
    keys_only: request.keysOnly,
    count_only: request.countOnly,
  };
}

function answered(raw: RawRange, revision: string | undefined): Range {
  return {
    revision: Number(revision ?? 0),
    pairs: (raw.kvs ?? []).map(pair),
    count: Number(raw.count ?? 0),
    more: raw.more ?? false,
  };
}

export async function range(request: RangeRequest, timeoutMs = TIMEOUT_MS): Promise<Range> {
  const raw = await post<RawRange>("v3/kv/range", rawRequest(request), timeoutMs);
  return answered(raw, raw.header?.revision);
}

/** The key as it is now; undefined if it does not exist. */
export async function read(key: Bytes): Promise<Pair | undefined> {
  return (await range({ key })).pairs[0];
}

interface RawTxn {
  header?: { revision?: string };
  succeeded?: boolean;
  responses?: { response_range?: RawRange }[];
}

/** The maximum number of operations per transaction, below the default of --max-txn-ops. */
const TXN_MAX = 100;

/** Reads many ranges with few round trips, by batching them in transactions. */
export async function ranges(requests: RangeRequest[]): Promise<Range[]> {
  const found: Range[] = [];
  for (let at = 0; at < requests.length; at += TXN_MAX) {
    const success = requests.slice(at, at + TXN_MAX).map((it) => ({ request_range: rawRequest(it) }));
    const raw = await post<RawTxn>("v3/kv/txn", { success });
    for (const response of raw.responses ?? []) {
      found.push(answered(response.response_range ?? {}, raw.header?.revision));
    }
  }
  return found;
}

/** A change of `key`. An undefined `value` deletes the key. */
export interface Change {
  key: Bytes;
  value: Bytes | undefined;
  /** The modification revision that the user has seen, 0 if the key did not exist. */
  seen: number;
  keepsLease: boolean;
}

/** Counts the changes that were made here, so that the page shows them at once. */
export const changes = signal(0);

/** Why a change was not made. */
export interface Conflict {
  /** The key as it is now; undefined if it does not exist. */
  theirs: Pair | undefined;
}

/** Changes a key, unless it has changed since it was read. */
export async function change({ key, value, seen, keepsLease }: Change): Promise<Conflict | undefined> {
  const name = toBase64(key);
  const put = { key: name, value: toBase64(value ?? ("" as Bytes)), ignore_lease: keepsLease };
  const operation = value === undefined ? { request_delete_range: { key: name } } : { request_put: put };
  const compare = [{ key: name, target: "MOD", result: "EQUAL", mod_revision: String(seen) }];
  const failure = [{ request_range: { key: name } }];
  const raw = await post<RawTxn>("v3/kv/txn", { compare, success: [operation], failure });
  changes.value += 1;
  return raw.succeeded ? undefined : { theirs: raw.responses?.[0]?.response_range?.kvs?.map(pair)[0] };
}

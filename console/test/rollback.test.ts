import assert from "node:assert/strict";
import { test } from "node:test";
import { ApiError } from "../src/api";
import type { Bytes } from "../src/bytes";
import { time } from "../src/format";
import { apply, dryRun, endOfSecond, failure, KEYS_SHOWN_MAX } from "../src/rollback";

const RANGE = { key: "a" as Bytes, end: "b" as Bytes };

/** Returns `responses` in their order, and collects the requests. */
function serve(...responses: object[]): object[] {
  const requests: object[] = [];
  globalThis.fetch = async (_, init) => {
    requests.push(JSON.parse(String(init?.body)));
    return Response.json(responses.shift());
  };
  return requests;
}

test("a rollback applies the revisions of its dry run", async () => {
  const dry = { header: { revision: "9" }, changes: [{ kv: { version: "3" } }] };
  const requests = serve({ revision: "4" }, dry, { header: { revision: "11" }, changed: "1" });
  const plan = await dryRun(RANGE, { timeMs: 5000 });
  assert.equal(plan.changes[0]?.kind, "created");
  assert.deepEqual(await apply(RANGE, plan), { revision: 11, count: 1 });
  const range = { key: "YQ==", range_end: "Yg==", revision: "4" };
  assert.deepEqual(requests, [
    { key: btoa(RANGE.key), range_end: btoa(RANGE.end), time_unix_ms: "5000" },
    { ...range, dry_run: true },
    { ...range, seen_revision: "9" },
  ]);
});

test("a plan counts all keys and keeps the first ones", async () => {
  const changes = Array.from({ length: 10_000 }, (_, at) => ({
    type: at < 9000 ? "PUT" : "DELETE",
    prev_kv: {},
  }));
  serve({ changes, leased_keys: Array.from({ length: 500 }, () => "YQ==") });
  const plan = await dryRun(RANGE, { revision: 2 });
  assert.deepEqual(plan.counts, { changed: 9000, created: 0, deleted: 1000 });
  assert.deepEqual([plan.count, plan.changes.length], [10_000, KEYS_SHOWN_MAX]);
  assert.deepEqual([plan.leasedCount, plan.leasedKeys.length], [500, KEYS_SHOWN_MAX]);
});

test("failures say whether anything was rolled back", () => {
  const cases: [Error, RegExp, boolean][] = [
    [new ApiError(409, "a key of the range has changed in the meantime"), /^Another client/, true],
    [new ApiError(400, "the rollback is too large: the old and current pairs"), /narrower prefix/, false],
    [new ApiError(400, "mvcc: required revision has been compacted"), /^That revision was compacted/, false],
    [new ApiError(400, "the revision at that time is unknown: it was compacted"), /at that time/, false],
    [new ApiError(403, "permission denied"), /^Permission denied/, false],
    [new ApiError(429, "mvcc: database space exceeded"), /^Nothing was rolled back: mvcc/, true],
    [new ApiError(503, "request timed out"), /may or may not/, true],
    [new TypeError("Failed to fetch"), /may or may not/, true],
  ];
  for (const [error, text, mayRetry] of cases) {
    assert.match(failure(error, true).text, text);
    assert.equal(failure(error, true).mayRetry, mayRetry, error.message);
  }
  assert.match(failure(new TypeError("Failed to fetch"), false).text, /^Nothing was rolled back/);
});

test("the time that is shown for a change includes it", () => {
  const written = Date.UTC(2026, 2, 1, 23, 59, 58, 700);
  const [date, clock] = time(written).split(" ");
  assert.equal(endOfSecond(`${date}T${clock}`), written + 299);
});

test("a plan names the siblings that a prefix without a slash matches", async () => {
  const siblings = async (key: string, end: string, ...keys: string[]) => {
    serve({ changes: keys.map((name) => ({ kv: { key: btoa(name) } })) });
    return (await dryRun({ key: key as Bytes, end: end as Bytes }, { revision: 2 })).siblings;
  };
  assert.deepEqual(await siblings("/app", "/apq", "/app", "/app/a", "/app2/x"), ["/app2/x"]);
  assert.deepEqual(await siblings("/app/", "/app0", "/app/a"), []);
  assert.deepEqual(await siblings("\0", "\0", "/app/a"), []);
});

import assert from "node:assert/strict";
import { test } from "node:test";
import { ApiError, NoResponse } from "../src/api";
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

test("a plan has all changes, and the first leased keys", async () => {
  const changes = Array.from({ length: 10_000 }, (_, at) => ({
    type: at < 9000 ? "PUT" : "DELETE",
    prev_kv: {},
  }));
  serve({ changes, leased_keys: Array.from({ length: 500 }, () => "YQ==") });
  const plan = await dryRun(RANGE, { revision: 2 });
  assert.deepEqual(plan.counts, { changed: 9000, created: 0, deleted: 1000 });
  assert.deepEqual([plan.count, plan.changes.length], [10_000, 10_000]);
  assert.deepEqual([plan.leasedCount, plan.leasedKeys.length], [500, KEYS_SHOWN_MAX]);
});

test("failures say whether anything was rolled back", () => {
  const cases: [Error, RegExp, string][] = [
    [new ApiError(409, "a key of the range has changed in the meantime"), /^Another client/, "refused"],
    [new ApiError(400, "the rollback is too large: the old and current pairs"), /narrower prefix/, "refused"],
    [
      new ApiError(400, "mvcc: required revision has been compacted"),
      /^That revision was compacted/,
      "refused",
    ],
    [new ApiError(400, "the revision at that time is unknown: it was compacted"), /at that time/, "refused"],
    [new ApiError(403, "permission denied"), /^Permission denied/, "refused"],
    [new ApiError(429, "mvcc: database space exceeded"), /^Nothing was rolled back.*space/, "refused"],
    [new ApiError(503, "request timed out"), /may or may not/, "unknown"],
    [new NoResponse("lost"), /may or may not/, "unknown"],
  ];
  for (const [error, text, state] of cases) {
    assert.match(failure(error, true).message, text);
    assert.equal(failure(error, true).state, state, error.message);
  }
  assert.match(failure(new NoResponse("lost"), false).message, /^Nothing was rolled back/);
});

test("a rollback leaves reports alone, unless its range names them", async () => {
  const [setting, added, report] = ["a", "b", "quorate-reports:a#web/record"].map(btoa);
  const changes = [
    { kv: { key: setting, value: "MQ==" }, prev_kv: { mod_revision: "7" } },
    { type: "DELETE", kv: { key: added }, prev_kv: { mod_revision: "8" } },
    { kv: { key: report } },
  ];
  const all = { key: "\0" as Bytes, end: "\0" as Bytes };
  const requests = serve(
    { changes },
    { succeeded: true, header: { revision: "9" } },
    {},
    { changes: changes.slice(2) },
  );
  const plan = await dryRun(all, { revision: 2 });
  assert.deepEqual([plan.count, plan.reportCount], [2, 1]);
  assert.deepEqual(await apply(all, plan), { revision: 9, count: 2 });
  const keys = [
    { key: setting, value: "MQ==", mod_revision: "7" },
    { key: added, delete: true, mod_revision: "8" },
  ];
  assert.deepEqual(requests[1], { keys });
  await assert.rejects(apply(all, plan), /changed in the meantime/);
  const reports = { key: "quorate-reports:" as Bytes, end: "quorate-reports;" as Bytes };
  assert.equal((await dryRun(reports, { revision: 2 })).count, 1);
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

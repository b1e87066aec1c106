import assert from "node:assert/strict";
import { type TestContext, test } from "node:test";
import { commonFolder, type Grant } from "../src/access";
import { abbreviated, type Bytes, fromText } from "../src/bytes";
import { exportRange } from "../src/transfer/export";
import { apply, compare, type Plan, report } from "../src/transfer/import";

type Request = { revision?: number; key?: string; success: unknown[] };

/** Replaces the member by `respond`, and returns the list to which its requests are added. */
function serve(context: TestContext, respond: (number: number) => object): Request[] {
  const requests: Request[] = [];
  context.mock.method(globalThis, "fetch", async (_: string, init: RequestInit) => {
    const response = respond(requests.push(JSON.parse(String(init.body))));
    return response instanceof Response ? response : Response.json(response);
  });
  return requests;
}

const ignore = () => undefined;
const running = new AbortController().signal;
const RANGE = { start: "a" as Bytes, end: "z" as Bytes };
const grant = (type: Grant["type"], start: string, end: string) => ({ type, start, end }) as Grant;

function planOf(count: number, value = "x"): Plan {
  const put = (_: unknown, at: number) => ({ key: `k${1000 + at}` as Bytes, value: value as Bytes, seen: 0 });
  return { puts: Array.from({ length: count }, put), created: count, unchanged: 0 };
}

test("an export reads all pages at the first revision, and leaves out leased keys", async (context) => {
  const requests = serve(context, (number) => ({
    header: { revision: String(6 + number) },
    kvs: [{ key: btoa(`k${number}`), value: btoa("v"), lease: number === 2 ? "5" : undefined }],
    more: number < 3,
  }));
  const file = await exportRange(RANGE, "yaml", ignore);
  assert.deepEqual(file, {
    text: "k1: v\nk3: v\n",
    revision: 7,
    keys: 2,
    binaryKeys: 0,
    leasedKeys: 1,
    reportKeys: 0,
  });
  const positions = requests.map(({ key = "", revision }) => `${atob(key)}@${revision}`);
  assert.deepEqual(positions, ["a@0", "k1\0@7", "k2\0@7"]);
});

test("an export beyond the limits points to quoratectl", async (context) => {
  const value = btoa("x".repeat(12 << 20));
  serve(context, (number) =>
    number === 1 ? { count: "100001" } : { kvs: [{ key: "YQ==", value }], more: true },
  );
  await assert.rejects(exportRange(RANGE, "json", ignore), /100,000 keys.*quoratectl export/);
  await assert.rejects(exportRange(RANGE, "json", ignore), /32 MiB.*quoratectl export/);
});

test("a review refuses a key with a lease", async (context) => {
  serve(context, () => ({ responses: [{ response_range: { kvs: [{ lease: "5" }] } }] }));
  const entries = new Map([["a", "new"]]) as Map<Bytes, Bytes>;
  await assert.rejects(compare(entries, [grant("READWRITE", "a", "z")], ignore, running), /a has a lease/);
});

test("a review counts keys, and needs write permission only for those that change", async (context) => {
  const found = (value: string) => ({ response_range: { kvs: [{ value: btoa(value), mod_revision: "4" }] } });
  serve(context, () => ({ responses: [found(""), found("old"), { response_range: {} }] }));
  const entries = new Map(Object.entries({ c: "", b: "new", a: "" })) as Map<Bytes, Bytes>;
  const review = (...grants: Grant[]) => compare(entries, grants, ignore, running);
  const { puts, created, unchanged } = await review(grant("READ", "a", "b"), grant("READWRITE", "b", "\0"));
  assert.deepEqual([puts.map(({ key, seen }) => key + seen), created, unchanged], [["b4", "c0"], 1, 1]);
  await assert.rejects(review(grant("READ", "a", "z")), /may not write 2 keys of this file, such as b/);
  await assert.rejects(review(grant("WRITE", "a", "z")), /may not read 3 keys/);
});

test("transactions are bounded in keys and in bytes", async (context) => {
  const requests = serve(context, () => ({ succeeded: true }));
  for (const plan of [planOf(250), planOf(3, "x".repeat(400_000)), planOf(2, "x".repeat(1_200_000))]) {
    assert.deepEqual(await apply(plan, ignore, running), { written: plan.puts.length, uncertain: 0 });
  }
  assert.deepEqual(
    requests.map(({ success }) => success.length),
    [100, 100, 50, 2, 1, 1, 1],
  );
});

test("an import guards the keys that it leaves unchanged", async (context) => {
  const requests = serve(context, () => ({ succeeded: true })) as { compare?: []; guards?: [] }[];
  const plan = { ...planOf(1), kept: planOf(300).puts.slice(1) };
  await apply(plan, ignore, running);
  await apply({ ...plan, isGuarded: true }, ignore, running);
  assert.deepEqual([requests[0]?.compare?.length, requests[1]?.guards?.length], [100, 299]);
});

test("an import that ends early reports what was written", async (context) => {
  const plan = planOf(201);
  const written = "Written: 100 keys, from k1000 to k1099";
  const refused = [written, "Not written: 101 keys, from k1100 to k1200"];
  const unknown = [
    written,
    "Either all written or none: 100 keys, from k1100 to k1199",
    "Not written: 1 key, k1200",
  ];
  const cases: [() => object, string[]][] = [
    [() => ({}), refused],
    [() => new Response("permission denied", { status: 403 }), refused],
    [() => new Response("request timed out", { status: 503 }), unknown],
    [() => assert.fail("the connection is lost"), unknown],
  ];
  for (const [second, expected] of cases) {
    const requests = serve(context, (number) => (number === 1 ? { succeeded: true } : second()));
    assert.deepEqual(report(plan, await apply(plan, ignore, running)), expected);
    assert.equal(requests.length, 2);
  }
  serve(context, () => ({ succeeded: true }));
  const stop = new AbortController();
  assert.deepEqual(report(plan, await apply(plan, () => stop.abort(), stop.signal)), refused);
  assert.equal(report(plan, await apply(plan, ignore, stop.signal))[0], "Nothing was written.");
});

test("the results of a search have a common folder", () => {
  const folder = (...keys: string[]) => commonFolder(keys as Bytes[]);
  const folders = [folder(), folder("/a/b"), folder("/a/b/c", "/a/bb"), folder("/a", "b")];
  assert.deepEqual(folders, ["", "/a/", "/a/", ""]);
});

test("long names lose their middle, in whole characters", () => {
  assert.match(abbreviated(fromText("€".repeat(5000))), /^€{33}…[0-9a-f]{8}…€{33}$/);
  const [one, other] = ["a", "b"].map((middle) => abbreviated(fromText(middle.padStart(900).padEnd(1800))));
  assert.notEqual(one, other);
});

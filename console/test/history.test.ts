import assert from "node:assert/strict";
import { test } from "node:test";
import type { Bytes } from "../src/bytes";
import { extended, History, keyChange, type Page, readPage, rollbackTarget } from "../src/history";
import { isStale } from "../src/loader";

const KEY = { key: "a" as Bytes };
const RANGE = { key: "a" as Bytes, end: "b" as Bytes };

/** Serves the history. `sizes` has the number of changes of each revision from 1; `stamps` are their other fields. */
function serve(sizes: number[], stamps: object[] = [], messages: object[] = []) {
  const server = { requests: 0, isDown: false };
  globalThis.fetch = async (_, init) => {
    server.requests += 1;
    if (server.isDown) {
      return new Response('{"message":"etcdserver: no leader"}', { status: 503 });
    }
    const { limit, before_revision, before_index } = JSON.parse(String(init?.body));
    const before = Number(before_revision) || Infinity;
    const changes = sizes
      .flatMap((length, at) => Array.from({ length }, (_, index) => ({ revision: at + 1, index })))
      .filter(({ revision, index }) => revision < before || (revision === before && index < before_index))
      .reverse();
    const page = changes.slice(0, limit).map(({ revision, index }) => ({
      revision: String(revision),
      index: index || undefined,
      event: { kv: { key: btoa(`a${index}`) } },
      ...stamps[revision - 1],
    }));
    return Response.json({ changes: page, more: changes.length > limit, messages });
  };
  return server;
}

const numbers = (page: Page | undefined) => page?.revisions.map(({ number }) => number);

test("revisions have an author, are anonymous, are expiries, or are unknown", async () => {
  const time_unix_ms = "1700000000000";
  const stamps = [
    {},
    { time_unix_ms },
    { time_unix_ms, lease_expired: true },
    { time_unix_ms, user: "a\u202eb" },
  ];
  serve([1, 1, 1, 1], stamps);
  const { revisions } = await readPage(KEY, 0);
  const authors = revisions.map(({ author }) => author);
  assert.deepEqual(authors, ["by a\\u{202e}b", "lease expired", "anonymous", ""]);
  assert.equal(revisions[0]?.timeMs, 1_700_000_000_000);
  assert.equal(revisions[3]?.timeMs, undefined);
});

test("a revision has its own message, with control characters escaped", async () => {
  serve([2, 1], [], [{ revision: "1", text: "Größe\u202e" }]);
  const { revisions } = await readPage(RANGE, 0);
  const messages = revisions.map(({ message }) => message);
  assert.deepEqual(messages, ["", "Größe\\u{202e}"]);
});

test("a put whose previous value was compacted is not a creation", () => {
  assert.equal(keyChange({ kv: { version: "1" } }).kind, "created");
  assert.equal(keyChange({ kv: { version: "2" } }).kind, "changed");
  assert.equal(keyChange({ type: "DELETE", kv: {} }).after, undefined);
});

test("a huge revision does not hide older ones, and loads on demand", async () => {
  const server = serve([2, 10_000, 60, 60]);
  const page = await readPage(RANGE, 0);
  const sizes = page.revisions.map(({ changes, cutAt }) => [changes.length, cutAt]);
  assert.deepEqual(sizes, [
    [60, undefined],
    [60, undefined],
    [100, 9900],
    [2, undefined],
  ]);
  assert.deepEqual([page.hasOlder, server.requests], [false, 4]);
});

test("more changes of a revision end with that revision", async () => {
  serve([200, 150]);
  const [cut] = (await readPage(RANGE, 0)).revisions;
  assert.ok(cut);
  const { changes, cutAt } = await extended(RANGE, cut);
  assert.deepEqual(
    [changes.length, new Set(changes.map(({ key }) => key)).size, cutAt],
    [150, 150, undefined],
  );
});

test("the first page follows changes, and older pages stay", async () => {
  const sizes = Array.from({ length: 12 }, () => 1);
  const history = new History(KEY);
  const shown = () => history.loader.state.value.value;
  serve(sizes);
  await history.loader.restart();
  sizes.push(1);
  await history.loader.restart();
  assert.deepEqual(numbers(shown()?.page), [13, 12, 11, 10, 9, 8, 7, 6, 5, 4]);
  await history.older();
  sizes.push(1);
  await history.loader.restart();
  assert.deepEqual(numbers(shown()?.page), [3, 2, 1]);
  assert.deepEqual([shown()?.page.hasOlder, shown()?.newest?.number], [false, 14]);
  await history.newer();
  assert.equal(numbers(shown()?.page)?.[0], 14);
});

test("a page that has failed to load is the one that is retried", async () => {
  const server = serve(Array.from({ length: 12 }, () => 1));
  const history = new History(KEY);
  const first = () => numbers(history.loader.state.value.value?.page)?.[0];
  await history.loader.restart();
  server.isDown = true;
  await history.older();
  assert.deepEqual([isStale(history.loader.state.value), first()], [true, 12]);
  server.isDown = false;
  await history.loader.restart();
  assert.deepEqual([isStale(history.loader.state.value), first()], [false, 2]);
});

test("before a compaction, only a single key can be restored", () => {
  assert.equal(rollbackTarget(KEY, 3, 7), 7);
  assert.equal(rollbackTarget(RANGE, 3, 7), undefined);
  assert.equal(rollbackTarget(RANGE, 7, 7), 7);
});

import assert from "node:assert/strict";
import { test } from "node:test";
import { chained, PAGE_ROWS, Pager, type Source } from "../src/pager";

/** The numbers from 0, in parts of the given sizes. */
const parts =
  (sizes: number[]): Source<number, number> =>
  async (at = 0) => {
    const first = sizes.slice(0, at).reduce((sum, size) => sum + size, 0);
    const rows = Array.from({ length: sizes[at] ?? 0 }, (_, index) => first + index);
    return { rows, next: at + 1 < sizes.length ? at + 1 : undefined };
  };

test("pages have every row once, whatever the sizes of the parts", async () => {
  const pager = new Pager(parts([0, 30, 350, 0, 20, 100, 7]));
  await pager.load();
  const pages = [pager.page.value.rows];
  while (pager.page.value.hasNext) {
    await pager.next();
    pages.push(pager.page.value.rows);
  }
  assert.deepEqual(pages.flat(), [...Array(507).keys()]);
  assert.ok(pages.slice(0, -1).every((rows) => rows.length === PAGE_ROWS));
  await pager.previous();
  assert.deepEqual([pager.page.value.offset, pager.page.value.rows], [400, pages[4]]);
});

test("a long search pauses, and can be continued", async () => {
  const pager = new Pager(parts([...Array(300).fill(0), 1]));
  await pager.load();
  assert.deepEqual([pager.page.value.rows, pager.page.value.hasNext], [[], true]);
  await pager.next();
  assert.deepEqual([pager.page.value.rows, pager.page.value.hasNext], [[0], false]);
});

test("a stopped search sends no more requests", async () => {
  let requests = 0;
  const pager = new Pager<number, number>(async () => ({ rows: [], next: ++requests }));
  const loading = pager.load();
  pager.stop();
  await loading;
  assert.equal(requests, 1);
});

test("the lists of several scopes follow each other", async () => {
  const pager = new Pager(
    chained<number[], number, number>([[1, 1], [0], [3]], (sizes, at) => parts(sizes)(at)),
  );
  await pager.load();
  assert.deepEqual(pager.page.value.rows, [0, 1, 0, 1, 2]);
});

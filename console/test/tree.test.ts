import assert from "node:assert/strict";
import { test } from "node:test";
import type { Pair, Range, RangeRequest } from "../src/api";
import type { Bytes } from "../src/bytes";
import { type Folder, folder, isBefore, KeyTree, prefixName } from "../src/tree";

/** A store in memory that responds as the gateway does. */
class Store {
  revision = 1;
  requests = 0;
  readonly pairs = new Map<string, Pair>();

  put(path: string): Pair {
    this.revision += 1;
    const known = this.pairs.get(path);
    const pair: Pair = {
      key: path as Bytes,
      value: "" as Bytes,
      createRevision: known?.createRevision ?? this.revision,
      modRevision: this.revision,
      version: (known?.version ?? 0) + 1,
      lease: "",
    };
    this.pairs.set(path, pair);
    return pair;
  }

  delete(path: string): Pair {
    this.revision += 1;
    this.pairs.delete(path);
    const none = { value: "" as Bytes, createRevision: 0, version: 0, lease: "" };
    return { key: path as Bytes, modRevision: this.revision, ...none };
  }

  readonly range = async (request: RangeRequest): Promise<Range> => {
    this.requests += 1;
    const end = request.end ?? (`${request.key}\0` as Bytes);
    const keys = [...this.pairs.keys()].sort() as Bytes[];
    const found = keys.filter((key) => key >= request.key && isBefore(key, end));
    const shown = request.countOnly ? [] : found.slice(0, request.limit ?? found.length);
    const pairs = shown.map((key) => this.pairs.get(key) as Pair);
    return { revision: this.revision, pairs, count: found.length, more: shown.length < found.length };
  };

  tree(): { tree: KeyTree; root: Folder } {
    const root = folder("" as Bytes, "\0" as Bytes, "\0" as Bytes);
    const many = (requests: RangeRequest[]) => Promise.all(requests.map(this.range));
    return { tree: new KeyTree([root], this.range, many), root };
  }
}

/** The rows as text: two blanks for each level, and how many keys a folder has. */
function lines(tree: KeyTree): string[] {
  return tree.rows().map(({ entry, level, parent, note }) => {
    const keys = entry.kind === "folder" && !note ? ` ${entry.keys}` : "";
    return "  ".repeat(level) + (note ?? prefixName(entry, parent)) + keys;
  });
}

const child = (parent: Folder, path: string): Folder =>
  parent.entries?.find((entry) => entry.path === path) as Folder;

test("folders are what keys have in common", async () => {
  const store = new Store();
  for (const path of ["a", "a/", "a/b", "a/c/d", "a.txt", "z"]) {
    store.put(path);
  }
  const { tree, root } = store.tree();
  await tree.open(root);
  assert.deepEqual(lines(tree), ["a", "a.txt", "a/ 3", "z"]);
  await tree.open(child(root, "a/"));
  assert.deepEqual(lines(tree), ["a", "a.txt", "a/ 3", "  .", "  b", "  c/ 1", "z"]);
});

test("a chain of folders opens at once", async () => {
  const store = new Store();
  store.put("/registry/pods/a");
  store.put("/registry/pods/b");
  const { tree, root } = store.tree();
  await tree.open(root);
  assert.deepEqual(lines(tree), ["/ 2", "  registry/ 2", "    pods/ 2", "      a", "      b"]);
});

test("large folders come page by page, and folders cost no more than their names", async () => {
  const store = new Store();
  for (let number = 0; number < 2000; number += 1) {
    store.put(`many/${String(number).padStart(4, "0")}`);
  }
  store.put("z");
  const { tree, root } = store.tree();
  await tree.open(root);
  assert.deepEqual(lines(tree), ["many/ 2000", "z"]);
  assert.ok(store.requests <= 3, `${store.requests} requests`);
  const many = child(root, "many/");
  await tree.open(many);
  assert.equal(lines(tree).at(-2), "  more");
  while (many.next !== undefined) {
    await tree.loadMore(many);
  }
  assert.equal(many.entries?.length, 2000);
});

test("changes are applied once, wherever they are in the tree", async () => {
  const store = new Store();
  const first = store.put("a/1");
  store.put("b");
  const { tree, root } = store.tree();
  await tree.open(root);
  await tree.open(child(root, "a/"));
  tree.apply([{ type: "put", pair: first }]);
  assert.deepEqual(lines(tree), ["a/ 1", "  1", "b"], "it was seen before");
  tree.apply([
    { type: "put", pair: store.put("a/0") },
    { type: "put", pair: store.put("c/x/y") },
    { type: "put", pair: store.put("a/1") },
    { type: "delete", pair: store.delete("b") },
  ]);
  assert.deepEqual(lines(tree), ["a/ 2", "  0", "  1", "c/ 1"]);
  assert.equal(root.keys, 3);
  tree.apply([{ type: "delete", pair: store.delete("c/x/y") }]);
  assert.deepEqual(lines(tree), ["a/ 2", "  0", "  1"], "a folder without keys is none");
});

// Regression test: such a change was lost, so that deleted keys stayed in the tree.
test("changes that arrive while a page is loaded are applied to it", async () => {
  const store = new Store();
  for (const path of ["a", "b/1", "c"]) {
    store.put(path);
  }
  const root = folder("" as Bytes, "\0" as Bytes, "\0" as Bytes);
  const many = async (requests: RangeRequest[]) => {
    const found = await Promise.all(requests.map(store.range));
    tree.apply([
      { type: "delete", pair: store.delete("c") },
      { type: "put", pair: store.put("b/2") },
      { type: "put", pair: store.put("d/1") },
    ]);
    return found;
  };
  const tree: KeyTree = new KeyTree([root], store.range, many);
  await tree.open(root);
  assert.deepEqual(lines(tree), ["a", "b/ 2", "d/ 1"]);
  assert.equal(root.keys, 4);
});

test("a refresh keeps what is open and finds what a watch has missed", async () => {
  const store = new Store();
  store.put("a/1");
  store.put("b/1");
  const { tree, root } = store.tree();
  await tree.open(root);
  await tree.open(child(root, "b/"));
  store.put("b/2");
  store.delete("a/1");
  await tree.refresh();
  assert.deepEqual(lines(tree), ["b/ 2", "  1", "  2"]);
  assert.equal(tree.revision, store.revision);
});

test("an error stands where the keys would be", async () => {
  const root = folder("" as Bytes, "\0" as Bytes, "\0" as Bytes);
  const tree = new KeyTree([root], () => Promise.reject(new Error("permission denied")));
  await tree.open(root);
  assert.deepEqual(lines(tree), ["error"]);
  assert.equal(root.error?.text, "permission denied");
});

test("a refresh of a large folder keeps what is below its beginning", async () => {
  const store = new Store();
  for (let number = 0; number < 3000; number += 1) {
    store.put(String(number).padStart(4, "0"));
  }
  const { tree, root } = store.tree();
  await tree.open(root);
  await tree.loadMore(root);
  const loaded = root.entries?.length ?? 0;
  store.delete("0001");
  store.put("0000");
  await tree.refresh();
  assert.ok((root.entries?.length ?? 0) >= loaded - 1);
  while (root.next !== undefined) {
    await tree.loadMore(root);
  }
  assert.equal(root.entries?.length, 2999);
});

// Regression test: only the first page was read again, and the old entries behind it stayed.
test("after a refresh, no entry is missing or left over, however far down it is", async () => {
  const store = new Store();
  const putMany = (letter: string, count: number) => {
    for (let number = 0; number < count; number += 1) {
      store.put(letter + String(number).padStart(4, "0"));
    }
  };
  putMany("z", 1500);
  const { tree, root } = store.tree();
  const check = async () => {
    await tree.refresh();
    while (root.next !== undefined) {
      await tree.loadMore(root);
    }
    assert.deepEqual(lines(tree), [...store.pairs.keys()].sort());
  };
  await tree.open(root);
  await check();
  store.delete("z1400");
  store.put("z1450+");
  await check();
  putMany("a", 4900);
  await check();
});

test("a page that was requested before a refresh is not added after it", async () => {
  const store = new Store();
  store.put("a");
  let release = () => {};
  const gate = new Promise<void>((resolve) => (release = resolve));
  const root = folder("" as Bytes, "\0" as Bytes, "\0" as Bytes);
  const tree = new KeyTree([root], store.range, () => gate.then(() => []));
  const opening = tree.open(root);
  store.delete("a");
  await tree.refresh();
  release();
  await opening;
  assert.deepEqual(lines(tree), ["more"]);
});

import assert from "node:assert/strict";
import { test } from "node:test";
import { type Grant, namesBelow, readableRoots } from "../src/access";
import type { Bytes } from "../src/bytes";

// Regression test: such keys were in the tree twice, and the number of keys was wrong after changes.
test("keys that several roles permit are listed once", async () => {
  const range = (start: string, end?: string) => ({
    key: btoa(start),
    ...(end ? { range_end: btoa(end) } : {}),
  });
  const roles: Record<string, object[]> = {
    one: [range("a/", "a0"), range("c")],
    two: [range("a/b"), { ...range("a/", "a0"), permType: "READWRITE" }, range("c", "\0")],
  };
  const known = globalThis.fetch;
  globalThis.fetch = async () => Response.json({ permissions: Object.values(roles).flat() });
  const roots = await readableRoots("ann");
  globalThis.fetch = known;
  assert.deepEqual(
    roots.map(({ start, end }) => [start, end]),
    [
      ["a/", "a0"],
      ["c", "\0"],
    ],
  );
});

test("permissions become the prefixes and names of an API", () => {
  const below = (...ranges: [string, string, Grant["type"]?][]) =>
    namesBelow(
      ranges.map(([start, end, type = "READ"]) => ({ type, start, end }) as Grant),
      "redis/0/" as Bytes,
    );
  assert.deepEqual(below(["\0", "\0"]), { prefixes: [""], names: [] });
  assert.deepEqual(below(["redis/", "redis0"], ["redis/0/a", "redis/0/b"]), { prefixes: [""], names: [] });
  assert.deepEqual(
    below(
      ["redis/0/app:", "redis/0/app;"],
      ["redis/0/app:x", "redis/0/app:x\0"],
      ["redis/0/motd", "redis/0/motd\0"],
      ["redis/0/log:", "redis/0/log;", "WRITE"],
      ["redis/1/", "redis/10"],
    ),
    { prefixes: ["app:"], names: ["motd"] },
  );
});

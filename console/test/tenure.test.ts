import assert from "node:assert/strict";
import { test } from "node:test";
import type { Bytes } from "../src/bytes";
import { readTenure } from "../src/tenure";

const stamp = (revision: number) => ({ revision, time_unix_ms: 1000 * revision });
const joined = (revision: number) => ({ ...stamp(revision), event: { kv: { key: btoa(`q/${revision}`) } } });

/** The deletion of the key whose lease and create revision are `created`. */
function left(revision: number, created: number, name = `q/${created}`) {
  const prev_kv = { create_revision: created, lease: created };
  return { ...stamp(revision), event: { type: "DELETE", kv: { key: btoa(name) }, prev_kv } };
}

/** The tenure of the key of revision 5, from a server that returns one change at a time. */
function tenure(changes: { revision: number }[], compact_revision = 0) {
  globalThis.fetch = async (_, init) => {
    const request = JSON.parse(String(init?.body));
    if (Number(request.revision) < compact_revision) {
      return new Response("compacted", { status: 400 });
    }
    const before = Number(request.before_revision) || Infinity;
    const older = changes.filter(({ revision }) => revision < before);
    return Response.json({ changes: older.slice(-1), more: older.length > 1 });
  };
  return readTenure("q" as Bytes, 5);
}

test("a free lock is held from the creation of its key", async () => {
  assert.deepEqual(await tenure([left(4, 3), joined(5), joined(6)]), { timeMs: 5000, isExact: true });
});

test("a successor holds the lock once the last older key is gone", async () => {
  const changes = [joined(5), joined(6), left(7, 3), left(8, 2, "q/color"), left(9, 6)];
  assert.deepEqual(await tenure(changes, 6), { timeMs: 8000, isExact: true });
});

test("a compacted handover is not guessed", async () => {
  assert.deepEqual(await tenure([joined(5)], 9), { timeMs: 5000, isExact: false });
  assert.equal(await tenure([joined(2), joined(7)], 9), undefined);
});

import assert from "node:assert/strict";
import { test } from "node:test";
import type { Member, Notice, Overview } from "../src/cluster";
import { freeDiskBytes, healthOf, outageOf, problemOf } from "../src/health";

function member(id: number, metrics: Record<string, number> = {}): Member {
  const healthy = {
    etcd_server_is_leader: id === 1 ? 1 : 0,
    ...(id === 1 ? { quorate_failures_tolerated: 1 } : {}),
  };
  const report = {
    release: "0.9.0",
    read_ms: 1,
    redis_bytes_max: 0,
    redis_keys: [],
    metrics: { ...healthy, ...metrics },
  };
  const urls = { peer_urls: [], client_urls: [] };
  return { id: String(id), name: `n${id}`, ...urls, is_learner: false, report, error: null };
}

const down = (id: number, name = `n${id}`): Member => ({
  ...member(id),
  name,
  report: null,
  error: "no route",
});

const cluster = (members: Member[], notices: Notice[] = []): Overview => ({
  cluster_id: "c",
  member_id: "1",
  user: null,
  notices,
  members,
});

const notice = (members: string[], text: string, is_critical: boolean): Notice => ({
  members,
  kind: "any",
  is_critical,
  text,
  remedy: "",
  command: "",
});

test("all is well only with a leader, all reports, and no notice", () => {
  assert.deepEqual(healthOf(cluster([member(1), member(2), member(3)])), {
    level: "good",
    sentence: "All is well: 3 of 3 members respond, and one may fail.",
  });
  assert.equal(healthOf(cluster([member(1), member(2), down(3)])).level, "warning");
  assert.equal(healthOf(cluster([member(2), member(3)])).level, "warning");
});

test("the first notice is the title, and a card shows its member's own", () => {
  const notices = [notice(["n2"], "its disk is full", true), notice(["n1", "n2"], "cannot reach n3", false)];
  const found = cluster([member(1), member(2), down(3)], notices);
  assert.deepEqual(healthOf(found), { level: "bad", sentence: "n2: its disk is full." });
  assert.equal(problemOf(member(2), found), "n2: its disk is full.");
  assert.equal(problemOf(member(1), found), undefined);
});

test("a notice shows a name exactly", () => {
  const found = cluster([member(1)], [notice(["n1"], "data was set aside in old-`a  b\u202e", false)]);
  assert.equal(healthOf(found).sentence, "n1: data was set aside in old-`a␣␣b\\u{202e}.");
});

test("the login form says why a login is impossible", () => {
  const outage = (notices: Notice[] | null) => outageOf({ cluster_id: "c", name: "n1", notices });
  assert.equal(outage(null), undefined);
  assert.match(outage([]) ?? "", /^n1 has no leader/);
  assert.match(outage([notice(["n1"], "it does not reach n2", true)]) ?? "", /^n1: it does not reach n2/);
});

test("the free space is that of the fullest disk", () => {
  const disks = { 'quorate_disk_free_bytes{dir="data"}': 9, 'quorate_disk_free_bytes{dir="wal"}': 5 };
  assert.equal(freeDiskBytes(member(1, disks)), 5);
});

import assert from "node:assert/strict";
import { test } from "node:test";
import type { Disagreement, Member, Overview } from "../src/cluster";
import { freeDiskBytes, healthOf, outageOf, problemOf } from "../src/health";

function member(id: number, metrics: Record<string, number> = {}): Member {
  const healthy = {
    etcd_server_has_leader: 1,
    etcd_server_is_leader: id === 1 ? 1 : 0,
    etcd_server_proposals_applied_total: 100,
    etcd_server_proposals_committed_total: 100,
    etcd_mvcc_db_total_size_in_bytes: 10,
    etcd_server_quota_backend_bytes: 100,
    ...(id === 1 ? { quorate_failures_tolerated: 1 } : {}),
  };
  const report = {
    release: "0.9.0",
    read_ms: 1,
    is_disk_full: false,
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

/** A member without contact to a leader, or a leader without a majority. */
const alone = (id: number): Member => member(id, { etcd_server_has_leader: 0 });

/** A member whose disk is full. */
function full(id: number, metrics: Record<string, number> = {}): Member {
  const found = member(id, metrics);
  return { ...found, report: found.report && { ...found.report, is_disk_full: true } };
}

function health(members: Member[], alarms: Overview["alarms"] = []): string {
  const found = healthOf({ cluster_id: "1", member_id: "1", user: null, alarms, members });
  return `${found.level}: ${found.sentence} ${found.steps.map(({ command }) => command).join("; ")}`.trim();
}

test("a healthy cluster tells how many more members may fail", () => {
  assert.equal(
    health([member(1), member(2), member(3)]),
    "good: All is well: 3 of 3 members respond, and one may fail.",
  );
  assert.match(health([member(1, { quorate_failures_tolerated: 0 })]), /^good: All is well. The only member/);
});

test("a copy and its fenced source say so", () => {
  const found = { cluster_id: "1", member_id: "1", user: null, members: [member(1)] };
  assert.match(healthOf({ ...found, alarms: [], is_copy: true }).sentence, /is a copy of another one/);
  const fence = { member_id: "71deadbeef000001", alarm: "CORRUPT" };
  assert.match(healthOf({ ...found, alarms: [fence] }).sentence, /a switch to a copy has begun/);
});

test("the first problem decides", () => {
  const alarm = [{ member_id: "2", alarm: "CORRUPT" }];
  const cases: [string, RegExp][] = [
    [
      health([member(1, { quorate_failures_tolerated: 0 }), member(2), down(3)]),
      /^warning: n3 does not respond; the next failure stops writes.*systemctl start quorate; quoratectl member replace 3/,
    ],
    [health([alone(2), down(1), down(3)]), /^bad: The majority is lost: 1 of 3 members responds/],
    [health([alone(1), down(2), down(3)]), /^bad: The majority is lost: 1 of 3 members responds/],
    [health([alone(2), alone(3), down(1)]), /^bad: The members are electing a leader/],
    [
      health([full(1), full(2, { etcd_server_has_leader: 0 }), down(3)]),
      /^bad: The disks of n1 and n2 are full/,
    ],
    [
      health([member(1, { etcd_mvcc_db_total_size_in_bytes: 95 }), full(2), down(3)]),
      /^bad: The disk of n2 is full, so it refuses writes. df -h/,
    ],
    [health([full(2, { etcd_server_has_leader: 0 }), alone(3), down(1)]), /^bad: The disk of n2 is full/],
    [
      health([member(1), member(2), member(3)], alarm),
      /^bad: The data of n2 differ.*member replace 2.*alarm disarm/,
    ],
    [
      health([member(1)], [{ member_id: "1", alarm: "NOSPACE" }]),
      /^bad: The storage quota is used up.*compaction.*defrag/,
    ],
    [
      health([member(1), member(2, { etcd_mvcc_db_total_size_in_bytes: 95 })]),
      /^warning: n2 uses 95 B of its quota/,
    ],
    [
      health([member(1), member(2, { 'quorate_certificate_seconds_left{flag="cert-file"}': 86_400 * 3 })]),
      /^warning: A certificate of n2 expires in 3 days/,
    ],
    [
      health([member(1, { etcd_server_proposals_committed_total: 9000 }), member(2)]),
      /^warning: n1 is 8,900 log entries behind/,
    ],
    [health([member(1), member(2), down(3, "")]), /^warning: A member that was added has not been started/],
  ];
  for (const [found, expected] of cases) {
    assert.match(found, expected);
  }
});

test("free space is that of the fullest disk", () => {
  const disks = { 'quorate_disk_free_bytes{dir="/data"}': 5e9, 'quorate_disk_free_bytes{dir="/wal"}': 2e9 };
  assert.equal(freeDiskBytes(member(1, disks)), 2e9);
  assert.equal(freeDiskBytes(member(1)), undefined);
});

test("the login form explains an outage", () => {
  const outage = (...responses: boolean[]) =>
    outageOf({
      cluster_id: "1",
      name: "n0",
      voters: responses.map((responds, at) => ({ name: `n${at}`, responds })),
    });
  assert.equal(outageOf({ cluster_id: "1", name: "n0", voters: null }), undefined);
  assert.match(outage(true, true, false) ?? "", /electing a leader/);
  assert.match(outage(true, false, false) ?? "", /only n0 responds\. .* start n1 and n2 again/);
});

test("the worst problem of the members' health is named", () => {
  const having = (id: number, ...reasons: string[]) =>
    member(id, Object.fromEntries(reasons.map((it) => [`quorate_health_problem{reason="${it}"}`, 1])));
  const slow = having(2, "slow_disk");
  assert.match(health([member(1), slow]), /^warning: n2 has a much slower disk/);
  assert.match(health([member(1), slow, down(3)]), /^warning: n3 does not respond/);
  assert.match(
    health([member(1), slow, having(3, "damaged")]),
    /^bad: n3 has damaged data.*member replace 3/,
  );
  assert.equal(problemOf(having(1, "stalled", "log_hangs")), "n1 cannot write its log.");
  assert.equal(problemOf(member(1, { 'quorate_health_problem{reason="joining"}': 0 })), undefined);
});

const takenOut = (id: number): Member => member(id, { 'quorate_health_problem{reason="diverged"}': 1 });

const differing = (disagreement: Disagreement, ...members: Member[]) =>
  healthOf({ cluster_id: "1", member_id: "1", user: null, alarms: [], members, disagreement });

test("a member that differs from the majority is named, whether or not it serves", () => {
  const found = { member_ids: ["3"], has_majority: true, last_equal_index: 1234 };
  const sentence = "The data of n3 differs from the majority's. The members last agreed at index 1234.";
  const stopped = differing(found, member(1), member(2), takenOut(3));
  assert.equal(stopped.level, "bad");
  assert.equal(stopped.sentence, `${sentence} n3 has stopped serving.`);
  assert.match(stopped.steps.at(-1)?.command ?? "", /member replace 3/);
  assert.equal(differing(found, member(1), member(2), member(3)).sentence, sentence);
  assert.equal(differing(found, member(1), member(2), down(3)).sentence, sentence);
  assert.equal(differing(found, member(1), member(2)).level, "good");
  assert.equal(problemOf(member(1), found), undefined);
  assert.equal(problemOf(member(3), found), "The data of n3 differs from the majority's.");
  assert.match(problemOf(takenOut(3), found) ?? "", /^n3 has stopped serving/);
});

test("without a majority that agrees, no member is to be replaced", () => {
  const found = { member_ids: ["2", "1"], has_majority: false, last_equal_index: null };
  const { sentence, steps } = differing(found, member(1), member(2));
  assert.equal(sentence, "The data of n1 and n2 differs, and no majority agrees.");
  assert.ok(steps.every((step) => step.command === undefined));
  assert.equal(problemOf(member(2), found), "The data of n2 differs from another member's.");
});

test("a member that is taken out is named before a new leader has compared it", () => {
  assert.match(health([member(1), member(2), takenOut(3)]), /^bad: n3 has stopped serving, .* differs/);
});

test("the demo needs no command to start a member", () => {
  for (const members of [
    [member(1), member(2), down(3)],
    [alone(1), down(2), down(3)],
  ]) {
    const { steps } = healthOf({
      cluster_id: "1",
      member_id: "1",
      user: null,
      alarms: [],
      members,
      is_demo: true,
    });
    assert.deepEqual(
      steps.map((step) => step.command),
      [undefined],
    );
  }
});

test("memory near its limit is a warning", () => {
  const full = member(1, { process_resident_memory_bytes: 95, quorate_memory_limit_bytes: 100 });
  assert.equal(health([full]), "warning: n1 uses 95 B of its 100 B of memory.");
});

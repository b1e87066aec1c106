/** One sentence on the cluster's health, and the commands that fix a problem. */
import { type Disagreement, figure, type Member, type Overview } from "./cluster";
import { bytes, count, duration, plural } from "./format";

export interface Step {
  text: string;
  command?: string;
}

export interface Health {
  level: "good" | "warning" | "bad";
  sentence: string;
  steps: Step[];
}

/** A healthy member may briefly lag by this many log entries, as in `quoratectl endpoint status`. */
const ENTRIES_BEHIND = 1000;
const CERTIFICATE_SECONDS = 14 * 86_400;

export const nameOf = (member: Member): string => member.name || member.id;

/** Log entries that `member` has yet to apply, as `quoratectl top` counts them. */
export function entriesBehind(overview: Overview, member: Member): number | undefined {
  const committed = overview.members.map((it) => figure(it, "etcd_server_proposals_committed_total") ?? 0);
  const applied = figure(member, "etcd_server_proposals_applied_total");
  return applied === undefined ? undefined : Math.max(0, Math.max(...committed) - applied);
}

/** Seconds until the first certificate of a member expires. */
export function certificateSeconds(member: Member): number | undefined {
  const figures = Object.entries(member.report?.metrics ?? {});
  const left = figures.filter(([name]) => name.startsWith("quorate_certificate_seconds_left"));
  return left.length === 0 ? undefined : Math.min(...left.map(([, seconds]) => seconds));
}

/** Free space of the fullest disk that a member writes to. */
export function freeDiskBytes(member: Member): number | undefined {
  const figures = Object.entries(member.report?.metrics ?? {});
  const free = figures.filter(([name]) => name.startsWith("quorate_disk_free_bytes"));
  return free.length === 0 ? undefined : Math.min(...free.map(([, bytes]) => bytes));
}

/** Whether a member is in contact with a leader that has a majority. */
const hasLeader = (overview: Overview): boolean =>
  overview.members.some((it) => figure(it, "etcd_server_has_leader") === 1);

/** The leader; undefined if there is none. */
export const leaderOf = (overview: Overview): Member | undefined =>
  overview.members.find((it) => figure(it, "etcd_server_is_leader") === 1);

const listed = (all: string[]): string =>
  all.length < 2 ? all.join("") : `${all.slice(0, -1).join(", ")} and ${all.at(-1)}`;

const names = (members: Member[]): string => listed(members.map(nameOf));

/** The command that replaces `member` with a new machine. The user fills in its name in place of `NEW`. */
function replacement(member: Member): string {
  const url = (member.peer_urls[0] ?? "http://:2380").replace(/^(https?):\/\/.*:/, "$1://NEW:");
  return `quoratectl member replace ${member.id} --peer-urls=${url}`;
}

const replace = (member: Member): Step => ({
  text: "If its machine or disk is lost, replace it with a new one:",
  command: replacement(member),
});

const start = (overview: Overview, away: Member[]): Step =>
  overview.is_demo
    ? { text: "The demo starts a killed member again by itself." }
    : { text: `Start Quorate again on ${names(away)}:`, command: "systemctl start quorate" };

function unavailable(overview: Overview, away: Member[]): Health | undefined {
  const members = overview.members;
  if (hasLeader(overview)) {
    return undefined;
  }
  const voters = members.filter((it) => !it.is_learner);
  const present = voters.filter((it) => it.error === null).length;
  if (2 * present > voters.length) {
    const full = diskFull(overview);
    if (full) {
      return full;
    }
    const text = "If this lasts longer than a few seconds, check the network between the members:";
    const steps = [{ text, command: "quoratectl endpoint status --cluster" }];
    return { level: "bad", sentence: "The members are electing a leader; writes wait until then.", steps };
  }
  const sentence = `The majority is lost: ${present} of ${plural(voters.length, "member")} ${
    present === 1 ? "responds" : "respond"
  }, so nothing can be written.`;
  return { level: "bad", sentence, steps: [start(overview, away)] };
}

/** A member whose disk is full refuses writes, without an alarm. */
function diskFull(overview: Overview): Health | undefined {
  const full = overview.members.filter((it) => it.report?.is_disk_full);
  if (full.length === 0) {
    return undefined;
  }
  const sentence =
    full.length === 1
      ? `The disk of ${names(full)} is full, so it refuses writes.`
      : `The disks of ${names(full)} are full, so they refuse writes.`;
  return { level: "bad", sentence, steps: [{ text: "Free some space there:", command: "df -h" }] };
}

interface Problem {
  /** The label of the metric `quorate_health_problem`. */
  reason: string;
  /** Continues a sentence that begins with the member's name. */
  text: string;
  level: Health["level"];
  step?: (member: Member) => Step;
}

const checkDisk = (): Step => ({ text: "Check its disk, and what else uses it:", command: "iostat -x 1" });
const checkNetwork = (): Step => ({
  text: "Check its network:",
  command: "quoratectl endpoint status --cluster",
});

const readAboutDifferences: Step = {
  text: 'The majority may be the wrong side. See "Members have different data" in docs/troubleshooting.md.',
};

const DIVERGED: Problem = {
  reason: "diverged",
  text: "has stopped serving, because its data differs from the majority's",
  level: "bad",
  step: () => readAboutDifferences,
};

/** The problems of a member's health status, worst first. */
const PROBLEMS: Problem[] = [
  DIVERGED,
  { reason: "cut_off", text: "cannot reach the leader or a majority", level: "bad", step: checkNetwork },
  { reason: "log_hangs", text: "cannot write its log", level: "bad", step: checkDisk },
  { reason: "stalled", text: "does not apply committed entries", level: "bad", step: checkDisk },
  { reason: "no_leader", text: "has no leader", level: "bad", step: checkNetwork },
  {
    reason: "damaged",
    text: "has damaged data",
    level: "bad",
    step: (member) => ({ text: "Unless self-repair is on, replace it:", command: replacement(member) }),
  },
  { reason: "corrupt", text: "has different data than the others", level: "bad" },
  { reason: "joining", text: "is joining; its vote does not count yet", level: "warning" },
  { reason: "history_full", text: "has no room for more history; compact it", level: "bad" },
  { reason: "disk_full", text: "has a full disk", level: "bad" },
  {
    reason: "slow_disk",
    text: "has a much slower disk than another member",
    level: "warning",
    step: checkDisk,
  },
];

const has = (member: Member, { reason }: Problem): boolean =>
  figure(member, `quorate_health_problem{reason="${reason}"}`) === 1;

const describe = (member: Member, { text }: Problem): string => `${nameOf(member)} ${text}.`;

/** A sentence on the worst problem of `member`. */
export function problemOf(member: Member, disagreement?: Disagreement | null): string | undefined {
  if (disagreement?.member_ids.includes(member.id) && !has(member, DIVERGED)) {
    const other = disagreement.has_majority ? "the majority's" : "another member's";
    return `The data of ${nameOf(member)} differs from ${other}.`;
  }
  const problem = PROBLEMS.find((it) => has(member, it));
  return problem && describe(member, problem);
}

/** Members whose data differs, whether or not they have stopped serving. */
function differing({ disagreement, members }: Overview): Health | undefined {
  if (!disagreement) {
    return undefined;
  }
  const { member_ids, has_majority, last_equal_index } = disagreement;
  const odd = members.filter((it) => member_ids.includes(it.id));
  if (odd.length === 0) {
    // They have just been removed.
    return undefined;
  }
  const stopped = odd.filter((it) => has(it, DIVERGED));
  const sentences = [
    `The data of ${names(odd)} differs${has_majority ? " from the majority's" : ", and no majority agrees"}.`,
  ];
  if (last_equal_index !== null) {
    sentences.push(`The members last agreed at index ${last_equal_index}.`);
  }
  if (stopped.length > 0) {
    sentences.push(`${names(stopped)} ${stopped.length === 1 ? "has" : "have"} stopped serving.`);
  }
  const steps = has_majority
    ? [
        readAboutDifferences,
        ...odd.map((member) => ({
          text: `Unless self-repair does so, replace ${nameOf(member)}, and keep its data directory:`,
          command: replacement(member),
        })),
      ]
    : [
        {
          text: 'Find out which data is right. See "Members have different data" in docs/troubleshooting.md.',
        },
      ];
  return { level: "bad", sentence: sentences.join(" "), steps };
}

/** The worst problem of this level that any member reports. */
function reported(overview: Overview, level: Health["level"]): Health | undefined {
  for (const problem of PROBLEMS.filter((it) => it.level === level)) {
    const member = overview.members.find((it) => has(it, problem));
    if (member) {
      return {
        level,
        sentence: describe(member, problem),
        steps: problem.step ? [problem.step(member)] : [],
      };
    }
  }
  return undefined;
}

const disarm: Step = { text: "Then disarm the alarm:", command: "quoratectl alarm disarm" };

function alarmed(overview: Overview): Health | undefined {
  const corrupt = overview.alarms.find((it) => it.alarm === "CORRUPT");
  const odd = overview.members.find((it) => it.id === corrupt?.member_id);
  if (odd) {
    const steps = [{ text: "Replace that member:", command: replacement(odd) }, disarm];
    return {
      level: "bad",
      sentence: `The data of ${nameOf(odd)} differ from those of the other members; writes are refused.`,
      steps,
    };
  }
  if (corrupt) {
    if (/^71[0-9a-f]{14}$/.test(corrupt.member_id)) {
      // The fence of a switch names such an id. Disarming it could lose writes.
      const steps = [
        { text: "Ask the copy, if there is one:", command: "quoratectl migrate status --from=SOURCE" },
        { ...disarm, text: "Only if there is no copy, disarm the alarm:" },
      ];
      return {
        level: "bad",
        sentence: "Writes are refused, probably because a switch to a copy has begun.",
        steps,
      };
    }
    const sentence = "The member with corrupt data is gone, but its alarm still blocks writes.";
    return { level: "bad", sentence, steps: [{ ...disarm, text: "Disarm the alarm:" }] };
  }
  if (overview.alarms.length === 0) {
    return undefined;
  }
  const steps = [
    {
      text: "Delete keys that are not needed, then compact the history:",
      command: "quoratectl compaction REVISION",
    },
    { text: "Free the space on all members:", command: "quoratectl defrag --cluster" },
    disarm,
  ];
  return { level: "bad", sentence: "The storage quota is used up; writes are refused.", steps };
}

function copying(overview: Overview): Health | undefined {
  if (!overview.is_copy) {
    return undefined;
  }
  const steps = [
    { text: "See how far it is behind:", command: "quoratectl migrate status --from=SOURCE" },
    { text: "Let it take over:", command: "quoratectl migrate switch --from=SOURCE" },
  ];
  return { level: "warning", sentence: "This cluster is a copy of another one; writes are refused.", steps };
}

function nearLimits(overview: Overview): Health | undefined {
  for (const member of overview.members) {
    const [size, quota] = [
      figure(member, "etcd_mvcc_db_total_size_in_bytes") ?? 0,
      figure(member, "etcd_server_quota_backend_bytes") ?? 0,
    ];
    if (quota > 0 && size > 0.9 * quota) {
      const sentence = `${nameOf(member)} uses ${bytes(size)} of its quota of ${bytes(quota)}.`;
      const steps = [
        { text: "Delete keys and compact the history:", command: "quoratectl compaction REVISION" },
      ];
      return { level: "warning", sentence, steps };
    }
    const memory = figure(member, "process_resident_memory_bytes") ?? 0;
    const limit = figure(member, "quorate_memory_limit_bytes") ?? 0;
    if (limit > 0 && memory > 0.9 * limit) {
      const sentence = `${nameOf(member)} uses ${bytes(memory)} of its ${bytes(limit)} of memory.`;
      return {
        level: "warning",
        sentence,
        steps: [{ text: "Delete data, or give the member more memory." }],
      };
    }
    const left = certificateSeconds(member);
    if (left !== undefined && left < CERTIFICATE_SECONDS) {
      const when = left > 0 ? `expires in ${duration(left)}` : "has expired";
      const text = "Replace the file; members load it by themselves. Check it with:";
      const command = "openssl x509 -noout -dates -in CERTIFICATE";
      const sentence = `A certificate of ${nameOf(member)} ${when}.`;
      return { level: left > 0 ? "warning" : "bad", sentence, steps: [{ text, command }] };
    }
    const behind = entriesBehind(overview, member) ?? 0;
    if (behind > ENTRIES_BEHIND) {
      const sentence = `${nameOf(member)} is ${plural(behind, "log entry").replace("entrys", "entries")} behind.`;
      const steps = [{ text: "Its disk or processor may be too slow. Watch it:", command: "quoratectl top" }];
      return { level: "warning", sentence, steps };
    }
  }
  return undefined;
}

function degraded(overview: Overview, away: Member[]): Health | undefined {
  const [first] = away;
  if (first === undefined) {
    return undefined;
  }
  if (first.name === "") {
    const text = "Start Quorate there with these two settings; the second lists all members:";
    const command = "ETCD_INITIAL_CLUSTER_STATE=existing ETCD_INITIAL_CLUSTER=NAME=PEER_URL,…";
    const sentence = `A member that was added has not been started: ${first.peer_urls.join(", ") || first.id}.`;
    return { level: "warning", sentence, steps: [{ text, command }] };
  }
  const more = failuresTolerated(overview);
  const rest = more === 0 ? "the next failure stops writes" : `${plural(more, "more member")} may fail`;
  const sentence = `${names(away)} ${away.length === 1 ? "does" : "do"} not respond; ${rest}.`;
  const steps = [start(overview, away), ...(overview.is_demo ? [] : [replace(first)])];
  return { level: "warning", sentence, steps };
}

/** How many more members may fail: reported by the leader, or else counted from those that respond. */
function failuresTolerated(overview: Overview): number {
  const leader = leaderOf(overview);
  const voters = overview.members.filter((it) => !it.is_learner);
  const present = voters.filter((it) => it.error === null).length;
  const spare = Math.max(0, present - Math.floor(voters.length / 2) - 1);
  return (leader && figure(leader, "quorate_failures_tolerated")) ?? spare;
}

export function healthOf(overview: Overview): Health {
  const away = overview.members.filter((it) => it.error !== null);
  const problem =
    unavailable(overview, away) ??
    differing(overview) ??
    diskFull(overview) ??
    alarmed(overview) ??
    reported(overview, "bad") ??
    degraded(overview, away) ??
    nearLimits(overview) ??
    reported(overview, "warning") ??
    copying(overview);
  if (problem) {
    return problem;
  }
  const [total, more] = [overview.members.length, failuresTolerated(overview)];
  if (total === 1) {
    return {
      level: "good",
      sentence: "All is well. The only member responds. To tolerate a failure, add two members.",
      steps: [],
    };
  }
  const rest = more === 0 ? "no member may fail" : `${more === 1 ? "one" : count(more)} may fail`;
  return {
    level: "good",
    sentence: `All is well: ${total} of ${total} members respond, and ${rest}.`,
    steps: [],
  };
}

/** What a member tells a browser that has not logged in. It lists the voters only while it has no leader. */
export interface LoginStatus {
  cluster_id: string;
  name: string;
  voters: { name: string; responds: boolean }[] | null;
}

/** Why a login is impossible; undefined if it is possible. */
export function outageOf({ voters }: LoginStatus): string | undefined {
  if (voters === null) {
    return undefined;
  }
  const those = (responds: boolean) =>
    voters.filter((it) => it.responds === responds).map((it) => it.name || "a new member");
  const present = those(true);
  if (2 * present.length > voters.length) {
    return "The members are electing a leader. You can log in as soon as they have one.";
  }
  const only = `only ${listed(present)} ${present.length === 1 ? "responds" : "respond"}`;
  return `The majority is lost: of ${plural(voters.length, "member")}, ${only}. A login needs a majority, so start ${listed(those(false))} again.`;
}

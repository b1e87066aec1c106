/** The cluster, polled every two seconds from the member that serves this page, and its last five minutes. */
import { computed, signal } from "@preact/signals";
import { ApiError, get, needsLogin } from "./api";

export interface Report {
  release: string;
  read_ms: number | null;
  is_disk_full: boolean;
  redis_bytes_max: number;
  metrics: Record<string, number>;
}

export interface Member {
  id: string;
  name: string;
  peer_urls: string[];
  client_urls: string[];
  is_learner: boolean;
  report: Report | null;
  error: string | null;
}

export interface Overview {
  cluster_id: string;
  member_id: string;
  user: string | null;
  alarms: { member_id: string; alarm: string }[];
  members: Member[];
}

interface Sample {
  /** In seconds. */
  at: number;
  overview: Overview;
}

export const POLL_MS = 2000;
const SAMPLES_MAX = 150;

export const overview = signal<Overview | undefined>(undefined);
export const samples = signal<Sample[]>([]);

/** The number of consecutive polls that failed. */
export const failures = signal(0);

/** Whether the user has enabled editing. Until then, the page is read-only. */
export const isEditing = signal(false);

export const figure = (member: Member, name: string): number | undefined => member.report?.metrics[name];

export const revision = computed(() => {
  const members = overview.value?.members ?? [];
  return Math.max(0, ...members.map((it) => figure(it, "etcd_debugging_mvcc_current_revision") ?? 0));
});

async function poll(): Promise<void> {
  try {
    const found = await get<Overview>("cluster");
    overview.value = found;
    samples.value = [...samples.value, { at: performance.now() / 1000, overview: found }].slice(-SAMPLES_MAX);
    failures.value = 0;
    needsLogin.value = false;
  } catch (error) {
    // A 401 does not count as a failure: it shows that the member is reachable.
    failures.value = error instanceof ApiError && error.status === 401 ? 0 : failures.value + 1;
  }
}

/** Polls the cluster until the page is closed, except while the page is hidden. */
export async function watchCluster(): Promise<never> {
  for (;;) {
    if (!document.hidden) {
      await poll();
    }
    await new Promise((resolve) => setTimeout(resolve, POLL_MS));
  }
}

export type Series = (number | undefined)[];

/** One value for each sample. */
export function history(value: (overview: Overview) => number | undefined): Series {
  return samples.value.map((sample) => value(sample.overview));
}

/** The increase of a counter per second; undefined where it is missing or a restart has reset it. */
export function rates(value: (overview: Overview) => number | undefined): Series {
  return samples.value.slice(1).map((sample, index) => {
    const before = samples.value[index];
    const now = value(sample.overview);
    const then = before && value(before.overview);
    if (before === undefined || now === undefined || then === undefined || now < then) {
      return undefined;
    }
    return (now - then) / (sample.at - before.at);
  });
}

/** The sum of the rates of the counter `value` on all members that respond. */
export function sumRates(value: MemberValue): Series {
  const ids = overview.value?.members.map((member) => member.id) ?? [];
  const each = ids.map((id) => rates((it) => value(it, id)));
  return samples.value.slice(1).map((_, index) => {
    const known = each.map((series) => series[index]).filter((rate) => rate !== undefined);
    return known.length === 0 ? undefined : known.reduce((sum, rate) => sum + rate, 0);
  });
}

export function memberFigure(overview: Overview, id: string, name: string): number | undefined {
  const member = overview.members.find((it) => it.id === id);
  return member && figure(member, name);
}

type MemberValue = (overview: Overview, id: string) => number | undefined;

export const counter =
  (name: string): MemberValue =>
  (overview, id) =>
    memberFigure(overview, id, name);

/** The number of calls to a member. As in `quoratectl top`, commands of Redis clients count, too. */
export const callsOf: MemberValue = (overview, id) => {
  const calls = memberFigure(overview, id, "grpc_server_handled_total");
  return calls === undefined
    ? undefined
    : calls + (memberFigure(overview, id, "quorate_redis_commands_total") ?? 0);
};

/** The p99 latency of log flushes between two samples, in milliseconds, on the slowest member. */
export function flushTimes(): Series {
  const bucket = /^etcd_disk_wal_fsync_duration_seconds_bucket\{le="(.+)"\}$/;
  return samples.value.slice(1).map((sample, index) => {
    const slowest = sample.overview.members.map((member) => {
      const before = samples.value[index]?.overview.members.find((it) => it.id === member.id);
      const counts = Object.entries(member.report?.metrics ?? {}).flatMap(([name, count]) => {
        const bound = bucket.exec(name)?.[1];
        const more = count - (before?.report?.metrics[name] ?? count);
        return bound === undefined ? [] : [{ bound: bound === "+Inf" ? Infinity : Number(bound), more }];
      });
      return quantile(counts, 0.99);
    });
    const known = slowest.filter((time) => time !== undefined);
    return known.length === 0 ? undefined : 1000 * Math.max(...known);
  });
}

/** Like Prometheus's histogram_quantile, assumes that values are spread evenly within a bucket. */
export function quantile(counts: { bound: number; more: number }[], part: number): number | undefined {
  const sorted = counts.slice().sort((one, other) => one.bound - other.bound);
  const total = sorted.at(-1)?.more ?? 0;
  if (total <= 0) {
    return undefined;
  }
  const at = sorted.findIndex((it) => it.more >= part * total);
  const [below, found] = [sorted[at - 1] ?? { bound: 0, more: 0 }, sorted[at]];
  if (found === undefined || found.bound === Infinity) {
    return below.bound;
  }
  const inside = (part * total - below.more) / (found.more - below.more);
  return below.bound + inside * (found.bound - below.bound);
}

/** The last hour of the cluster, from the samples that each member keeps. */
import { signal } from "@preact/signals";
import { get } from "./api";

/** Seconds since the member's start; rates of requests by API, of writes and of watch events; flush time; memory. */
type RawSample = [number, number[], number, number, number | null, number];

export const STEP_SECONDS = 5;
const STEPS_MAX = 720;

/** A value for each step, oldest first; undefined where it is unknown. */
export type Series = (number | undefined)[];

export interface Sample {
  /** Requests per second: etcd, Redis, ZooKeeper, DynamoDB. */
  requests: number[];
  writes: number;
  events: number;
  flushMs: number | undefined;
  memoryBytes: number;
}

/** For each member's id, its samples by their age in steps. */
export type Timeline = Map<string, (Sample | undefined)[]>;

export const timeline = signal<Timeline>(new Map());

/** Places samples by their age. A member that was paused has no samples for that time. */
export function byAge(raw: RawSample[]): (Sample | undefined)[] {
  const newest = raw.at(-1)?.[0] ?? 0;
  const found: (Sample | undefined)[] = [];
  for (const [at, requests, writes, events, flushMs, memoryMiB] of raw) {
    const age = Math.round((newest - at) / STEP_SECONDS);
    if (age < STEPS_MAX) {
      found[age] = {
        requests,
        writes,
        events,
        flushMs: flushMs ?? undefined,
        memoryBytes: memoryMiB * 2 ** 20,
      };
    }
  }
  return found;
}

/** The last samples that each member has sent, and when. They stay in the charts while the member is down. */
const received = new Map<string, { samples: (Sample | undefined)[]; atMs: number }>();

export async function pollTimeline(): Promise<void> {
  const members = await get<{ id: string; samples: string | null }[]>("timeline");
  const now = Date.now();
  timeline.value = new Map(
    members.map(({ id, samples }) => {
      if (samples !== null) {
        received.set(id, { samples: byAge(JSON.parse(samples)), atMs: now });
      }
      const last = received.get(id) ?? { samples: [], atMs: now };
      const missed = Math.min(STEPS_MAX, Math.round((now - last.atMs) / 1000 / STEP_SECONDS));
      return [id, new Array(missed).concat(last.samples).slice(0, STEPS_MAX)];
    }),
  );
}

export const sum = (values: number[]): number => values.reduce((total, value) => total + value, 0);
export const largest = (values: number[]): number => Math.max(...values);

/** A figure of all members over time. `combine` gets the values of the members that have one. */
export function seriesOf(
  members: Timeline,
  figure: (sample: Sample) => number | undefined,
  combine: (values: number[]) => number,
): Series {
  const all = [...members.values()];
  const length = Math.max(0, ...all.map((samples) => samples.length));
  return Array.from({ length }, (_, index) => {
    const samples = all.map((it) => it[length - 1 - index]);
    const known = samples.map((sample) => sample && figure(sample)).filter((value) => value !== undefined);
    return known.length === 0 ? undefined : combine(known);
  });
}

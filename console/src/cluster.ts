/** The cluster, polled every two seconds from the member that serves this page. */
import { computed, signal } from "@preact/signals";
import { ApiError, get, needsLogin, sessions } from "./api";

export interface Report {
  release: string;
  read_ms: number | null;
  is_disk_full: boolean;
  redis_bytes_max: number;
  /** The number of keys in each database. */
  redis_keys: number[];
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

/** Members whose data differs, according to the leader. */
export interface Disagreement {
  member_ids: string[];
  /** Whether a majority of the voters agrees on other data. */
  has_majority: boolean;
  last_equal_index: number | null;
}

export interface Overview {
  cluster_id: string;
  member_id: string;
  user: string | null;
  /** Whether the members belong to `quorate demo`. */
  is_demo?: boolean;
  /** Whether the cluster is a copy of another one, and has not opened. */
  is_copy?: boolean;
  alarms: { member_id: string; alarm: string }[];
  disagreement?: Disagreement | null;
  members: Member[];
}

export const POLL_MS = 2000;

export const overview = signal<Overview | undefined>(undefined);

/** The number of consecutive polls that failed. */
export const failures = signal(0);

/** Whether the user has enabled editing. Until then, the page is read-only. */
export const isEditing = signal(false);

export const figure = (member: Member, name: string): number | undefined => member.report?.metrics[name];

/** The member that serves this page. */
export const ownMember = computed(() =>
  overview.value?.members.find((it) => it.id === overview.value?.member_id),
);

/** The user who is logged in: null without authentication, undefined before the first response. */
export const user = computed(() => overview.value?.user);

export const revision = computed(() => {
  const members = overview.value?.members ?? [];
  return Math.max(0, ...members.map((it) => figure(it, "etcd_debugging_mvcc_current_revision") ?? 0));
});

export async function poll(): Promise<void> {
  const session = sessions.peek();
  try {
    const found = await get<Overview>("cluster");
    if (session !== sessions.peek()) {
      return;
    }
    overview.value = found;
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

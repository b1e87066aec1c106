/** The cluster, polled every two seconds from the member that serves this page. */
import { computed, effect, signal, untracked } from "@preact/signals";
import { ApiError, get, needsLogin, sessions } from "./api";
import { isStale, Loader } from "./loader";

export interface Report {
  release: string;
  read_ms: number | null;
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

/** What `members` have seen that needs an operator. Commands within the remedy are between backticks. */
export interface Notice {
  members: string[];
  kind: string;
  is_critical: boolean;
  text: string;
  remedy: string;
  /** The command that the remedy ends with; may be empty. */
  command: string;
}

export interface Overview {
  cluster_id: string;
  member_id: string;
  user: string | null;
  /** The critical ones first. */
  notices: Notice[];
  members: Member[];
}

export const POLL_MS = 2000;

export const overview = signal<Overview | undefined>(undefined);

/** The number of consecutive heartbeats that the member has not answered. */
export const failures = signal(0);

/** Whether the user has enabled editing. Until then, the page is read-only. */
export const isEditing = signal(false);

export const figure = (member: Member, name: string): number | undefined => member.report?.metrics[name];

/** The member that serves this page. */
export const ownMember = computed(() =>
  overview.value?.members.find((it) => it.id === overview.value?.member_id),
);

/** Whether the member that serves this page has no leader. What it reads may then lack newer changes. */
export const lacksLeader = computed(
  () => ownMember.value !== undefined && figure(ownMember.value, "etcd_server_has_leader") === 0,
);

/** The user who is logged in: null without authentication, undefined before the first response. */
export const user = computed(() => overview.value?.user);

/** Calls `forget` whenever another user has logged in, who must not see what the previous one has left. */
export function onOtherUser(forget: () => void): void {
  let last: string | null | undefined;
  user.subscribe((name) => {
    if (name !== undefined && name !== last) {
      last = name;
      forget();
    }
  });
}

/** The revision of the member that serves this page. Another member's may be one that it does not have yet. */
export const revision = computed(
  () => (ownMember.value && figure(ownMember.value, "etcd_debugging_mvcc_current_revision")) ?? 0,
);

export async function poll(): Promise<void> {
  const session = sessions.peek();
  try {
    const found = await get<Overview>("cluster");
    if (session === sessions.peek()) {
      overview.value = found;
      needsLogin.value = false;
    }
  } catch (error) {
    // A 401 is no failure: it leads to the login form.
    if (!(error instanceof ApiError && error.status === 401)) {
      throw error;
    }
  }
}

/** Together, these bound how long a member can hang unnoticed. */
const HEARTBEAT_MS = 1000;
const HEARTBEAT_TIMEOUT_MS = 2500;

/** Asks for a file. Unlike a poll, which waits for all members, that is slow only if this member is. */
async function beat(): Promise<void> {
  const signal = AbortSignal.timeout(HEARTBEAT_TIMEOUT_MS);
  const response = await fetch("icon.svg", { cache: "no-cache", signal }).catch(() => undefined);
  failures.value = response?.ok ? 0 : failures.peek() + 1;
}

const heartbeats = new Loader(beat, HEARTBEAT_MS);

export const polls = new Loader(poll, POLL_MS);

/** Whether `overview` may be outdated, and with it everything else that the page shows. */
export const isPageStale = computed(() => failures.value > 0 || isStale(polls.state.value));

/** Polls the cluster until the page is closed. Calls `recovered` when the member responds again after an outage. */
export function watchCluster(recovered: () => void): void {
  heartbeats.restart();
  polls.restart();
  let wasDown = false;
  effect(() => {
    const isDown = failures.value > 0;
    if (wasDown && !isDown) {
      untracked(recovered);
    }
    wasDown = isDown;
  });
}

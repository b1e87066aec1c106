/** The members' figures and notices, as the page shows them. The members make the diagnosis. */
import { readableText } from "./bytes";
import { figure, type Member, type Notice, type Overview } from "./cluster";
import { count } from "./format";

export interface Health {
  level: "good" | "warning" | "bad";
  sentence: string;
}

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

/** The leader; undefined if there is none. */
export const leaderOf = (overview: Overview): Member | undefined =>
  overview.members.find((it) => figure(it, "etcd_server_is_leader") === 1);

/** A notice in the words of `quoratectl top`. It may contain the names of files and users. */
export const sentenceOf = ({ members, text }: Notice): string =>
  readableText(`${members.join(", ")}: ${text}.`);

/** The worst notice that only `member` reports. */
export function problemOf(member: Member, { notices }: Overview): string | undefined {
  const own = notices.find(({ members }) => members.length === 1 && members[0] === member.name);
  return own && sentenceOf(own);
}

export function healthOf(overview: Overview): Health {
  const { members, notices } = overview;
  const [worst] = notices;
  if (worst) {
    return { level: worst.is_critical ? "bad" : "warning", sentence: sentenceOf(worst) };
  }
  // Notices leave out the first seconds of a failover, but all is not well then.
  const silent = members.find((it) => it.error !== null);
  if (silent) {
    return { level: "warning", sentence: `${nameOf(silent)} has sent no report.` };
  }
  const leader = leaderOf(overview);
  if (!leader) {
    return { level: "warning", sentence: "There is no leader at the moment." };
  }
  if (members.length === 1) {
    const sentence = "All is well. The only member responds. To tolerate a failure, add two members.";
    return { level: "good", sentence };
  }
  const more = figure(leader, "quorate_failures_tolerated") ?? 0;
  const rest = `${["no voter", "one"][more] ?? count(more)} may fail`;
  const sentence = `All is well: ${members.length} of ${members.length} members respond, and ${rest}.`;
  return { level: "good", sentence };
}

/** What a member tells a browser that has not logged in. It has notices only while it has no leader. */
export interface LoginStatus {
  cluster_id: string;
  name: string;
  notices: Notice[] | null;
}

/** Why a login is impossible; undefined if it is possible. */
export function outageOf({ name, notices }: LoginStatus): string | undefined {
  const cause = notices?.find((it) => it.is_critical);
  const sentence = cause ? sentenceOf(cause) : `${name} has no leader at the moment.`;
  return notices ? `${sentence} A login needs a leader, so wait, or try another member.` : undefined;
}

/** A card for each member. */
import { post } from "../api";
import { APIS, serves } from "../apis";
import { figure, isEditing, type Member, type Overview, overview } from "../cluster";
import * as format from "../format";
import { certificateSeconds, entriesBehind, freeDiskBytes, leaderOf, nameOf, problemOf } from "../health";
import { sum, timeline } from "../timeline";
import { Command, Facts, Section } from "./parts";

function roleOf(member: Member, found: Overview): string {
  if (member.error !== null) {
    return member.name === "" ? "not started" : "unreachable";
  }
  if (leaderOf(found)?.id === member.id) {
    return "leader";
  }
  return member.is_learner ? "learner" : "follower";
}

function certificate(member: Member): string {
  const left = certificateSeconds(member);
  if (left === undefined) {
    return member.report ? "none" : "–";
  }
  return left > 0 ? `${format.duration(left)} left` : "expired";
}

/** The size in the metric `name`, with its limit if there is one. */
function usage(member: Member, name: string, limitName: string): string {
  const size = figure(member, name);
  const limit = figure(member, limitName) ?? 0;
  if (size === undefined) {
    return "–";
  }
  return limit > 0 ? `${format.bytes(size)} of ${format.bytes(limit)}` : format.bytes(size);
}

const optional = (value: number | null | undefined, text: (value: number) => string): string =>
  value === null || value === undefined ? "–" : text(value);

/** Transfers leadership to `member`. Only the leader can do this, so the page must come from the leader. */
function MakeLeader({ member, found }: { member: Member; found: Overview }) {
  const leader = leaderOf(found);
  const isPossible = leader?.id === found.member_id && member.error === null && !member.is_learner;
  if (!isEditing.value || !isPossible || leader?.id === member.id) {
    return null;
  }
  const target = BigInt(`0x${member.id}`).toString();
  const lead = () => post("v3/maintenance/transfer-leadership", { targetID: target }).catch(() => undefined);
  return (
    <button type="button" onClick={lead}>
      Make leader
    </button>
  );
}

function Card({ member, found }: { member: Member; found: Overview }) {
  const role = roleOf(member, found);
  const problem = problemOf(member, found.disagreement);
  const requests = timeline.value.get(member.id)?.[0]?.requests;
  const apis = APIS.filter((api) => serves(member, api)).map((api) => api.name);
  const facts: [string, string][] = [
    ["Release", member.report?.release ?? "–"],
    ["Feature level", optional(figure(member, "quorate_feature_level"), format.count)],
    ["Requests", optional(requests && sum(requests), format.perSecond)],
    ["Read latency", optional(member.report?.read_ms, format.milliseconds)],
    [
      "Behind",
      optional(entriesBehind(found, member), (it) => (it === 1 ? "1 entry" : `${format.count(it)} entries`)),
    ],
    ["Data", usage(member, "etcd_mvcc_db_total_size_in_bytes", "etcd_server_quota_backend_bytes")],
    ["Free disk", optional(freeDiskBytes(member), format.bytes)],
    ["Memory", usage(member, "process_resident_memory_bytes", "quorate_memory_limit_bytes")],
    ["Certificate", certificate(member)],
  ];
  return (
    <li class={`card ${role === "unreachable" ? role : ""}`}>
      <header>
        <h3>
          {nameOf(member)} <span class={`pill ${role.replace(" ", "-")}`}>{role}</span>
        </h3>
      </header>
      <p class="faint">
        {member.client_urls.join(", ") || member.peer_urls.join(", ")}
        {member.id === found.member_id && " · serves this page"}
      </p>
      {apis.length > 0 && <p class="faint">Serves {apis.join(", ")}</p>}
      {problem && <p class="error">{problem}</p>}
      {member.error === null ? <Facts facts={facts} class="grid" /> : <p class="error">{member.error}</p>}
      <MakeLeader member={member} found={found} />
    </li>
  );
}

export function MembersView() {
  const found = overview.value;
  return (
    <Section id="members" title="Members" side={<Command text="quoratectl top" />}>
      <ul class="cards">
        {found?.members.map((member) => (
          <Card key={member.id} member={member} found={found} />
        ))}
      </ul>
    </Section>
  );
}

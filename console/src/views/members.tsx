/** A card for each member. */

import type { Task } from "../action";
import { post } from "../api";
import { APIS, serves } from "../apis";
import {
  failures,
  figure,
  isEditing,
  isPageStale,
  type Member,
  type Overview,
  overview,
  polls,
} from "../cluster";
import * as format from "../format";
import { certificateSeconds, entriesBehind, freeDiskBytes, leaderOf, nameOf, problemOf } from "../health";
import { sum, timeline } from "../timeline";
import { ActionStatus, useAction } from "./action";
import { ConsoleLink } from "./outage";
import { Command, Facts, Section } from "./parts";

function roleOf(member: Member, found: Overview): string {
  if (isPageStale.value) {
    return member.id === found.member_id && failures.value > 0 ? "unreachable" : "unknown";
  }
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

function transfer(leader: Member, member: Member): Task {
  const name = nameOf(member);
  return {
    name: `Make ${name} the leader`,
    question: {
      title: `Make ${name} the leader instead of ${nameOf(leader)}?`,
      details: <p>Writes pause for a moment.</p>,
      verb: "Make leader",
    },
    // The member refuses this if it is no longer the leader.
    work: async () => {
      const targetID = BigInt(`0x${member.id}`).toString();
      await post("v3/maintenance/transfer-leadership", { targetID }).catch(async (error) => {
        // Request ids do not apply here, so a request that the browser has sent twice is refused after its success.
        const status = await post<{ leader?: string }>("v3/maintenance/status", {}).catch(() => undefined);
        if (status?.leader !== targetID) {
          throw error;
        }
      });
      polls.refresh();
      return `Leadership was transferred to ${name}.`;
    },
  };
}

/** Transfers leadership to `member`. Only the leader can do this, so another member's page links to the leader's. */
function MakeLeader({ member, found }: { member: Member; found: Overview }) {
  const action = useAction(`lead ${member.id}`);
  const leader = isPageStale.value ? undefined : leaderOf(found);
  const isPossible = leader && leader.id !== member.id && member.error === null && !member.is_learner;
  return (
    <>
      {isPossible && leader.id === found.member_id && (
        <button type="button" disabled={action.isBusy} onClick={() => action.run(transfer(leader, member))}>
          Make leader
        </button>
      )}
      {isPossible && leader.id !== found.member_id && (
        <p class="elsewhere">
          <ConsoleLink member={leader} text={`Make leader on ${nameOf(leader)}'s page`} />
          <Command text={`quoratectl move-leader ${member.id}`} />
        </p>
      )}
      <ActionStatus of={action} />
    </>
  );
}

function Card({ member, found }: { member: Member; found: Overview }) {
  const role = roleOf(member, found);
  const problem = problemOf(member, found);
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
      {!isPageStale.value && (
        <>
          {problem && <p class="error">{problem}</p>}
          {member.error === null ? <Facts facts={facts} class="grid" /> : <p class="error">{member.error}</p>}
        </>
      )}
      {isEditing.value && <MakeLeader member={member} found={found} />}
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

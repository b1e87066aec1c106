/** The four APIs, and the figures that the members report for each. */
import { figure, type Member, type Overview } from "./cluster";
import { bytes, count } from "./format";

export interface Api {
  /** Its name in addresses, flags and classes. */
  id: string;
  name: string;
  /** The view with its data. */
  view: string;
  /** The metric that counts its entries. Only members that serve the API report it. */
  entries: string;
  noun: string;
}

/** In the order of the requests in a sample of the timeline. */
export const APIS = [
  { id: "etcd", name: "etcd", view: "keys", entries: "etcd_debugging_mvcc_keys_total", noun: "key" },
  { id: "redis", name: "Redis", view: "redis", entries: "quorate_redis_keys", noun: "key" },
  {
    id: "zookeeper",
    name: "ZooKeeper",
    view: "zookeeper",
    entries: "quorate_zookeeper_nodes",
    noun: "znode",
  },
  { id: "dynamodb", name: "DynamoDB", view: "dynamodb", entries: "quorate_dynamodb_items", noun: "item" },
] as const satisfies Api[];

export const serves = (member: Member, api: Api): boolean => figure(member, api.entries) !== undefined;

/** The members that serve `api`, beginning with the one that serves the page. */
export function serversOf(overview: Overview | undefined, api: Api): Member[] {
  const isOwn = (member: Member) => Number(member.id === overview?.member_id);
  const all = overview?.members.filter((member) => serves(member, api)) ?? [];
  return all.sort((one, other) => isOwn(other) - isOwn(one));
}

/** Pairs of a name and a figure for the top of an API's page. */
export function factsOf(overview: Overview | undefined, api: Api): [string, string][] {
  const members = serversOf(overview, api);
  const [first] = members;
  if (first === undefined) {
    return [];
  }
  const one = (name: string) => figure(first, `quorate_${api.id}_${name}`) ?? 0;
  const all = (name: string) =>
    count(members.reduce((sum, member) => sum + (figure(member, `quorate_${api.id}_${name}`) ?? 0), 0));
  const memory = (used: number, max = 0) => (max > 0 ? `${bytes(used)} of ${bytes(max)}` : bytes(used));
  switch (api.id) {
    case "redis":
      return [
        ["Keys", count(one("keys"))],
        ["Memory", memory(one("keys_bytes"), first.report?.redis_bytes_max)],
        ["Connections", all("connections")],
        ["Expired", count(one("expired_total"))],
        ["Evicted", count(one("evicted_total"))],
      ];
    case "zookeeper":
      return [
        ["Znodes", count(one("nodes"))],
        ["Ephemeral", count(one("ephemeral_nodes"))],
        ["Size", bytes(one("used_bytes"))],
        ["Sessions", count(one("sessions"))],
        ["Watches", all("watches")],
      ];
    case "dynamodb":
      return [
        ["Tables", count(one("tables"))],
        ["Items", count(one("items"))],
        ["Memory", memory(one("memory_bytes"), one("memory_max_bytes"))],
      ];
    default:
      return [
        ["Keys", count(figure(first, api.entries) ?? 0)],
        ["Revision", count(figure(first, "etcd_debugging_mvcc_current_revision") ?? 0)],
        [
          "Watchers",
          count(members.reduce((sum, it) => sum + (figure(it, "etcd_debugging_mvcc_watcher_total") ?? 0), 0)),
        ],
      ];
  }
}

/** Znodes with their data, Stat, ACL and session. The address is `#/zookeeper/PATH`. */
import { useSignal } from "@preact/signals";
import { useEffect, useState } from "preact/hooks";
import { excerpt } from "../api";
import { abbreviated, fromText, readableText, shellWord } from "../bytes";
import * as format from "../format";
import { restText, textAddress } from "../route";
import * as zookeeper from "../zookeeper";
import { LoadStatus, useLoaded, usePager } from "./loading";
import { Command, Detail, Facts } from "./parts";
import { type Column, PagedTable, SearchForm } from "./table";
import { Value } from "./value";

const znodeAddress = (path: string): string => textAddress("zookeeper", path.slice(1));

const shown = (path: string): string => abbreviated(fromText(path));

const parentOf = (path: string): string => path.slice(0, path.lastIndexOf("/")) || "/";

function Ancestors({ path }: { path: string }) {
  const names = path.split("/").filter((name) => name !== "");
  return (
    <nav class="crumbs path" aria-label="Ancestors">
      <a href={znodeAddress("/")}>root</a>
      {names.map((name, at) => (
        <a key={at} href={znodeAddress(`/${names.slice(0, at + 1).join("/")}`)}>
          {shown(name)}
        </a>
      ))}
    </nav>
  );
}

function Children({ path, search, selected }: { path: string; search: string; selected: string }) {
  const hasSkipped = useSignal(false);
  const source = async (after: string | undefined) => {
    const listing = await zookeeper.children(path, search, after);
    hasSkipped.value = listing.has_skipped || (after !== undefined && hasSkipped.peek());
    return { rows: listing.znodes, next: listing.next ?? undefined };
  };
  const pager = usePager<zookeeper.Entry, string>(source, [path, search, zookeeper.login.value]);
  const name = (entry: zookeeper.Entry) => (
    <a href={znodeAddress(entry.path)} class={entry.stat?.num_children ? "parent" : undefined}>
      {shown(search.includes("/") ? entry.path : entry.path.slice(path === "/" ? 1 : path.length + 1))}
    </a>
  );
  const pill = ({ stat }: zookeeper.Entry) =>
    stat === null ? (
      <span class="pill bad">no access</span>
    ) : (
      stat.ephemeral_owner && <span class="pill zset">ephemeral</span>
    );
  const columns: Column<zookeeper.Entry>[] = [
    { title: "Znode", class: "main code", cell: name },
    { title: "Kind", cell: pill },
    {
      title: "Children",
      class: "number",
      cell: ({ stat }) => (stat?.num_children ? format.count(stat.num_children) : "–"),
    },
    {
      title: "Size",
      class: "number minor",
      cell: ({ stat }) => (stat ? format.bytes(stat.data_length) : "–"),
    },
  ];
  const empty = search ? "No znodes that you may list match." : "No children.";
  return (
    <>
      {hasSkipped.value && (
        <p class="note">The search skips what you may not list, and stops 64 levels down.</p>
      )}
      <PagedTable label="Znodes" {...{ pager, columns, empty }} isSelected={(it) => it.path === selected} />
    </>
  );
}

function statFacts({ stat, session }: zookeeper.Znode): [string, string][] {
  const facts: [string, string][] = [
    ["Modified", format.time(stat.mtime_ms)],
    ["Created", format.time(stat.ctime_ms)],
    ["Children", format.count(stat.num_children)],
    ["Size", format.bytes(stat.data_length)],
    ["Versions", `data ${stat.version} · children ${stat.cversion} · ACL ${stat.aversion}`],
    ["czxid", stat.czxid],
    ["mzxid", stat.mzxid],
    ["pzxid", stat.pzxid],
  ];
  if (stat.ephemeral_owner) {
    const details = session
      ? ` · timeout ${format.duration(session.timeout_ms / 1000)} · ${format.plural(session.ephemerals, "ephemeral znode")}`
      : "";
    facts.push(["Session", stat.ephemeral_owner + details]);
  }
  return facts;
}

function ZnodeView({ path, znode, readAtMs }: { path: string; znode: zookeeper.Znode; readAtMs: number }) {
  const data = znode.data && excerpt(znode.data);
  return (
    <>
      {data ? (
        <Value value={data.bytes} length={data.length} />
      ) : (
        <p class="note">The ACL does not allow you to read the data.</p>
      )}
      <h3>Stat</h3>
      <Facts facts={[...statFacts(znode), ["Read at", format.timeOfDay(readAtMs)]]} class="listed" />
      <h3>ACL</h3>
      <ul class="grants" aria-label="ACL">
        {znode.acl.map(({ scheme, id, permissions }, at) => (
          <li key={at}>
            <code>{readableText(`${scheme}:${id}`)}</code>
            <span class="pills">
              {zookeeper.permissionNames(permissions).map((name) => (
                <span key={name} class="pill">
                  {name}
                </span>
              ))}
            </span>
          </li>
        ))}
      </ul>
      <p class="same">
        <Command text={`quoratectl zookeeper get ${shellWord(fromText(path))}`} />
      </p>
    </>
  );
}

/** The identities that ACLs are checked against, and a form for a further one. */
function Identities({ identities }: { identities: string[] | undefined }) {
  const submit = (event: SubmitEvent) => {
    event.preventDefault();
    const fields = new FormData(event.target as HTMLFormElement);
    zookeeper.login.value = { user: String(fields.get("user")), password: String(fields.get("password")) };
  };
  return (
    <details class="identities" open={identities === undefined}>
      <summary>
        {identities
          ? `Reading as ${identities.map(readableText).join(", ")}`
          : "Read with ZooKeeper credentials"}
      </summary>
      <p class="faint">ACLs apply even to root. Use a digest or SASL user, or super.</p>
      {zookeeper.login.value ? (
        <button type="button" onClick={() => (zookeeper.login.value = undefined)}>
          Forget the credentials of {readableText(zookeeper.login.value.user)}
        </button>
      ) : (
        <form class="search" onSubmit={submit}>
          <input name="user" aria-label="ZooKeeper user" placeholder="User" required autocomplete="off" />
          <input
            name="password"
            aria-label="ZooKeeper password"
            placeholder="Password"
            type="password"
            autocomplete="off"
          />
          <button type="submit">Use</button>
        </form>
      )}
    </details>
  );
}

export function ZooKeeperPage() {
  const path = `/${restText.value.replace(/^\/+|\/+$/g, "")}`;
  const loaded = useLoaded(() => zookeeper.znode(path), [path, zookeeper.login.value]);
  const { value, error, loadedAtMs = 0 } = loaded;
  const [search, setSearch] = useState("");
  // The znode whose children are listed. A znode without children is shown among its siblings.
  const [listed, setListed] = useState<string | undefined>(undefined);
  useEffect(() => {
    const isResult =
      search !== "" && listed !== undefined && (search.startsWith("/") || path.startsWith(listed));
    if ((value || error) && !isResult) {
      setListed(value?.data && value.stat.num_children > 0 ? path : parentOf(path));
    }
  }, [value, error, search]);
  // An absolute path is found wherever it is.
  const root = search.startsWith("/") && !search.startsWith(`${listed}/`) ? "/" : listed;
  return (
    <div class="panes even">
      <div class="panel">
        <SearchForm label="Search this subtree" search={setSearch} />
        <Ancestors path={root ?? "/"} />
        {root !== undefined && <Children path={root} search={search} selected={path} />}
      </div>
      <Detail of={value && path !== listed ? path : undefined}>
        <article aria-label={`Znode ${shown(path)}`}>
          <h2 class="path">{shown(path)}</h2>
          <LoadStatus of={loaded} />
          {value && <ZnodeView path={path} znode={value} readAtMs={loadedAtMs} />}
          {(value || error) !== undefined && <Identities identities={value?.identities} />}
        </article>
      </Detail>
    </div>
  );
}

/** Users and roles. Root sees all of them. Other users see themselves and their own roles, as in the API. */
import { useMemo, useState } from "preact/hooks";
import { type Grant, grantsOfRole, rolesOf } from "../access";
import { ApiError, isRefusal, messageOf, post } from "../api";
import { type Bytes, OPEN_END, prefixEnd, readable } from "../bytes";
import { user } from "../cluster";
import { sliced } from "../pager";
import { restText, textAddress } from "../route";
import { matcher } from "../search";
import { RefreshButton } from "./api";
import { refreshes, useLoaded, usePager } from "./loading";
import { Command, PageHeader, Section } from "./parts";
import { type Column, PagedTable, SearchForm } from "./table";
import { Text } from "./text";

/** The number of roles that are shown for a user, and of permissions for a role that is not opened. */
const SHOWN_MAX = 20;

/** The keys that stand for the data of other APIs in permissions. */
const NAMESPACES: [RegExp, string][] = [
  [/^redis\/channel\//, "Redis channels"],
  [/^redis\/(\d+)\//, "Redis database $1"],
  [/^redis\//, "Redis"],
  [/^dynamodb\//, "DynamoDB"],
];

/** The API and the names that a permission is for. */
function subjectOf({ start, end }: Grant): [string, string] {
  if (start <= "\0" && end === OPEN_END) {
    return ["everything", ""];
  }
  if (end !== prefixEnd(start) && end !== `${start}\0`) {
    return ["etcd", `${readable(start)} to ${end === OPEN_END ? "the end" : readable(end)}`];
  }
  const [pattern, api] = NAMESPACES.find(([it]) => it.test(start)) ?? [/^/, "etcd"];
  const name = readable(start.replace(pattern, "") as Bytes);
  // A star that ends a single name is escaped, or the name would look like a prefix.
  return [
    pattern.exec(start)?.[0].replace(pattern, api) ?? api,
    end === prefixEnd(start) ? `${name}*` : name.replace(/\*$/, "\\x2a"),
  ];
}

const ACCESS = { READ: "read", WRITE: "write", READWRITE: "read, write" };

function Grants({ grants }: { grants: Grant[] }) {
  const [isOpen, setOpen] = useState(false);
  return (
    <ul class="permissions">
      {grants.length === 0 && <li class="faint">none</li>}
      {grants.slice(0, isOpen ? undefined : SHOWN_MAX).map((grant, at) => {
        const [api, names] = subjectOf(grant);
        return (
          <li key={at}>
            <span class={`pill ${grant.type === "READ" ? "set" : "zset"}`}>{ACCESS[grant.type]}</span>
            <span class="faint">{api}</span> <code>{names}</code>
          </li>
        );
      })}
      {!isOpen && grants.length > SHOWN_MAX && (
        <li>
          <button type="button" class="link" onClick={() => setOpen(true)}>
            Show all {grants.length}
          </button>
        </li>
      )}
    </ul>
  );
}

function Roles({ roles }: { roles: string[] }) {
  return (
    <span class="pills">
      {roles.length === 0 && <span class="faint">none</span>}
      {roles.map((role) => (
        <a key={role} class="pill string" href={textAddress("users", role)}>
          <Text text={role} />
        </a>
      ))}
    </span>
  );
}

/** A name with its details, or with the reason why they could not be read. */
type Row<Details> = { name: string; details?: Details; error?: string };

interface ListProps<Details> {
  noun: "user" | "role";
  /** The names that a user without the role root may see. */
  own: (name: string) => Promise<string[]>;
  details: (name: string) => Promise<Details>;
  column: Column<Details>;
  /** Only this name is shown, until the user searches. */
  only?: string;
}

function NameList<Details>({ noun, own, details, column, only = "" }: ListProps<Details>) {
  const [search, setSearch] = useState<string | undefined>(undefined);
  // The API returns all names at once. Read them once, and the details only for the current page.
  const all = useMemo(() => {
    let names: Promise<string[]> | undefined;
    const list = async () =>
      (await post<Record<string, string[]>>(`v3/auth/${noun}/list`, {}))[`${noun}s`] ?? [];
    const fallBack = (error: unknown) =>
      error instanceof ApiError && error.status === 403 && user.value
        ? own(user.value)
        : Promise.reject(error);
    const forget = (error: unknown) => {
      names = undefined;
      throw error;
    };
    return () => (names ??= list().catch(fallBack).catch(forget));
  }, [refreshes.value]);
  const matches = search === undefined && only ? (name: string) => name === only : matcher(search ?? "");
  const describe = (name: string): Promise<Row<Details>> =>
    details(name).then(
      (found) => ({ name, details: found }),
      (error) => (isRefusal(error) ? { name, error: messageOf(error) } : Promise.reject(error)),
    );
  const matching = async () => (await all()).filter(matches);
  const pager = usePager(sliced(matching, describe), [all, search]);
  const total = useLoaded(matching, [all, search]).value?.length;
  const columns: Column<Row<Details>>[] = [
    {
      title: "Name",
      class: "code wrapped identifier",
      cell: (row) => (
        <span>
          <Text text={row.name} />
        </span>
      ),
    },
    {
      ...column,
      cell: (row, at) =>
        row.details ? column.cell(row.details, at) : <span class="error">{row.error}</span>,
    },
  ];
  const title = noun === "user" ? "Users" : "Roles";
  return (
    <Section
      id={noun}
      title={title}
      command={`quoratectl ${noun} list`}
      side={only && <a href="#/users">Show all</a>}
    >
      <SearchForm label={`Search ${noun}s`} search={setSearch} />
      <PagedTable
        label={`List of ${noun}s`}
        {...{ pager, columns, total }}
        empty={`No ${noun}s${search ? " match" : ""}.`}
      />
    </Section>
  );
}

export function UsersPage() {
  const name = user.value;
  const isRoot = useLoaded(async () => !name || (await rolesOf(name)).includes("root"), [name]).value;
  return (
    <>
      <PageHeader title="Users and roles">
        <RefreshButton />
      </PageHeader>
      {name === null && (
        <p class="panel note">
          Authentication is disabled, so roles have no effect. Enable it with{" "}
          <Command text="quoratectl auth enable" />
        </p>
      )}
      {isRoot === false && (
        <p class="panel note">Without the role root, you see only yourself and your roles.</p>
      )}
      {name !== undefined && (
        <div class="panes">
          <NameList
            noun="user"
            own={async (it) => [it]}
            details={rolesOf}
            column={{ title: "Roles", class: "wrapped", cell: (roles) => <Roles roles={roles} /> }}
          />
          <NameList
            key={restText.value}
            noun="role"
            only={restText.value}
            own={rolesOf}
            details={grantsOfRole}
            column={{ title: "Permissions", class: "wrapped", cell: (grants) => <Grants grants={grants} /> }}
          />
        </div>
      )}
    </>
  );
}

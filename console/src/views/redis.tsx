/** Redis keys with their types, times to live and values. The address is `#/redis/DATABASE/KEY`. */
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { grantsOf } from "../access";
import type { Excerpt } from "../api";
import { abbreviated, type Bytes, shellWord } from "../bytes";
import { ownMember, user } from "../cluster";
import * as format from "../format";
import * as redis from "../redis";
import { address, rest } from "../route";
import { LoadStatus, useLoaded, usePager } from "./loading";
import { Command, Detail, Facts } from "./parts";
import { Choice, type Column, PagedTable, SearchForm } from "./table";
import { Name, Text } from "./text";
import { Value } from "./value";

const keyAddress = (database: number, key: Bytes) => address("redis", `${database}/${key}` as Bytes);

const NOUNS: Record<string, string> = { hash: "field", list: "item", set: "member", zset: "member" };

function size({ type, length }: redis.Key): string {
  if (type === "stream") {
    return length === 1 ? "1 entry" : `${format.count(length)} entries`;
  }
  return type === "string" ? format.bytes(length) : format.plural(length, NOUNS[type] ?? "element");
}

const ttl = ({ ttl_ms }: redis.Key): string => (ttl_ms === null ? "none" : format.duration(ttl_ms / 1000));

function Cut({ text }: { text: Excerpt | undefined }) {
  return (
    <>
      {text && <Text bytes={text.bytes} />}
      {text && text.bytes.length < text.length && (
        <span class="faint">… {format.bytes(text.length)} in all</span>
      )}
    </>
  );
}

function StreamFields({ entry }: { entry: redis.Element }) {
  const names = entry.cells.filter((_, at) => at % 2 === 1);
  return (
    <>
      {names.map((name, at) => (
        <span key={at} class="pair">
          <span class="token name">
            <Cut text={name} />
          </span>{" "}
          <Cut text={entry.cells[2 * at + 2]} />
        </span>
      ))}
      {entry.omitted > 0 && <span class="faint">and {format.plural(entry.omitted >> 1, "more field")}</span>}
    </>
  );
}

const cell = (title: string, at: number, kind: string): Column<redis.Element> => ({
  title,
  class: `code ${kind}`,
  cell: (row) => <Cut text={row.cells[at]} />,
});

const ELEMENT_COLUMNS: Record<string, Column<redis.Element>[]> = {
  hash: [cell("Field", 0, "wrapped third"), cell("Value", 1, "wrapped")],
  list: [{ title: "Index", class: "number", cell: (_, index) => index }, cell("Item", 0, "wrapped main")],
  set: [cell("Member", 0, "wrapped")],
  zset: [cell("Member", 0, "wrapped main"), cell("Score", 1, "number")],
  stream: [
    cell("Id", 0, ""),
    { title: "Fields", class: "code wrapped main", cell: (row) => <StreamFields entry={row} /> },
  ],
};

/** The names of an element's cells. After its id, a stream's entry has fields and values in turn. */
const CELL_TITLES: Record<string, string[]> = {
  hash: ["Field", "Value"],
  list: ["Item"],
  set: ["Member"],
  zset: ["Member", "Score"],
  stream: ["Id"],
};

const COMMANDS: Record<string, string> = {
  string: "GET $",
  hash: "HGETALL $",
  list: "LRANGE $ 0 -1",
  set: "SMEMBERS $",
  zset: "ZRANGE $ 0 -1 WITHSCORES",
  stream: "XRANGE $ - +",
};

interface KeyProps {
  database: number;
  name: Bytes;
}

/** The cells of an element as values, with their lines and their raw bytes. */
function ElementView({
  element,
  titles,
  close,
}: {
  element: redis.Element;
  titles: string[];
  close: () => void;
}) {
  const dialog = useRef<HTMLDialogElement>(null);
  useLayoutEffect(() => dialog.current?.showModal(), []);
  return (
    <dialog ref={dialog} class="panel element" aria-label="Element" onClose={close}>
      <header>
        <h2>Element</h2>
        <button type="button" onClick={() => dialog.current?.close()}>
          Close
        </button>
      </header>
      {element.cells.map(({ bytes, length }, at) => (
        <div key={at}>
          <h3>{titles[at] ?? (at % 2 === 1 ? "Field" : "Value")}</h3>
          <Value value={bytes} length={length} />
        </div>
      ))}
    </dialog>
  );
}

function Elements({ database, name, found }: KeyProps & { found: redis.Key }) {
  const pager = usePager<redis.Element, string>(
    (cursor) => redis.value(database, name, cursor),
    [found.type],
  );
  const [opened, setOpened] = useState<redis.Element | undefined>(undefined);
  const open = (element: redis.Element) => (
    <button type="button" class="link" onClick={() => setOpened(element)}>
      Open
    </button>
  );
  const columns = [...(ELEMENT_COLUMNS[found.type] ?? []), { title: "Raw", class: "number", cell: open }];
  const titles = CELL_TITLES[found.type] ?? [];
  return (
    <>
      <PagedTable label="Elements" pager={pager} columns={columns} empty="Empty" total={found.length} />
      {opened && <ElementView element={opened} titles={titles} close={() => setOpened(undefined)} />}
    </>
  );
}

function KeyView({ database, name }: KeyProps) {
  const loaded = useLoaded(() => redis.value(database, name), []);
  const { value, loadedAtMs = 0 } = loaded;
  const text = value?.key.type === "string" ? value.rows[0]?.cells[0] : undefined;
  const command = COMMANDS[value?.key.type ?? ""]?.replace("$", () => shellWord(name));
  return (
    <article aria-label={`Key ${abbreviated(name)}`}>
      <h2 class="path">
        <Name bytes={name} />
      </h2>
      <LoadStatus of={loaded} />
      {value && (
        <>
          <Facts
            facts={[
              ["Type", value.key.type],
              ["Time to live", ttl(value.key)],
              ["Size", size(value.key)],
              ["Read at", format.timeOfDay(loadedAtMs)],
            ]}
          />
          {text ? (
            <Value value={text.bytes} length={text.length} />
          ) : (
            <Elements {...{ database, name }} found={value.key} />
          )}
          <p class="same">
            {!name.includes("\0") && (
              <Command text={`redis-cli ${database === 0 ? "" : `-n ${database} `}${command}`} />
            )}
          </p>
        </>
      )}
    </article>
  );
}

interface ListProps {
  database: number;
  prefixes: Bytes[];
  names: Bytes[];
  search: string;
  type: string;
  selected: Bytes | undefined;
}

function KeyList({ database, prefixes, names, search, type, selected }: ListProps) {
  const pager = usePager(redis.keys(database, { prefixes, names }, search, type), [
    database,
    prefixes.join(),
    search,
    type,
  ]);
  const link = ({ name }: redis.Key) =>
    name.bytes.length < name.length ? (
      <Cut text={name} />
    ) : (
      <a href={keyAddress(database, name.bytes)}>
        <Name bytes={name.bytes} />
      </a>
    );
  const columns: Column<redis.Key>[] = [
    { title: "Key", class: "main code", cell: link },
    { title: "Type", cell: (key) => <span class={`pill ${key.type}`}>{key.type}</span> },
    { title: "TTL", class: "number", cell: (key) => (key.ttl_ms === null ? "–" : ttl(key)) },
    { title: "Size", class: "number minor", cell: size },
  ];
  const isComplete = prefixes[0] === "";
  const total = isComplete && !search && !type ? ownMember.value?.report?.redis_keys[database] : undefined;
  const empty = `No keys${isComplete ? "" : " that you may list"}${search || type ? " match" : ""}.`;
  const isSelected = (key: redis.Key) => key.name.bytes === selected;
  return <PagedTable label="Keys" {...{ pager, columns, empty, total, isSelected }} />;
}

export function RedisPage() {
  const [, number = "0", key] = /^(\d+)(?:\/(.*))?$/s.exec(rest.value) ?? [];
  const [database, selected] = [Number(number), key as Bytes | undefined];
  const [search, setSearch] = useState("");
  const [type, setType] = useState("");
  const grants = useLoaded(() => grantsOf(user.value ?? null), [user.value]);
  const { prefixes, names } = redis.readableKeys(grants.value ?? [], database);
  const counts = ownMember.value?.report?.redis_keys ?? [];
  const databases = Array.from({ length: redis.DATABASES }, (_, at): [string, string] => [
    String(at),
    `Database ${at}${counts[at] ? ` (${format.count(counts[at])})` : ""}`,
  ]);
  const types = redis.TYPES.map((name): [string, string] => [name, name]);
  return (
    <div class="panes even">
      <div class="panel">
        <SearchForm label="Search keys" search={setSearch}>
          <Choice
            label="Database"
            value={number}
            options={databases}
            choose={(it) => location.assign(`#/redis/${it}`)}
          />
          <Choice label="Type" value={type} options={[["", "All types"], ...types]} choose={setType} />
        </SearchForm>
        {prefixes.length + names.length > 0 && prefixes[0] !== "" && (
          <p class="note">
            You may read
            {prefixes.map((prefix) => (
              <code key={prefix}>
                <Text bytes={prefix} />*
              </code>
            ))}
            {names.map((name) => (
              <a key={name} class="path" href={keyAddress(database, name)}>
                <Name bytes={name} />
              </a>
            ))}
          </p>
        )}
        <LoadStatus of={grants} />
        {grants.value && <KeyList {...{ database, prefixes, names, search, type, selected }} />}
      </div>
      <Detail of={selected} hint="Choose a key to see its value.">
        {selected !== undefined && <KeyView key={rest.value} database={database} name={selected} />}
      </Detail>
    </div>
  );
}

/** DynamoDB's tables and their items. The address is `#/dynamodb/TABLE`. */
import { useEffect, useRef, useState } from "preact/hooks";
import { grantsOf, namesBelow } from "../access";
import { type Bytes, fromText, readable, readableText } from "../bytes";
import { user } from "../cluster";
import * as dynamodb from "../dynamodb";
import * as format from "../format";
import { sliced } from "../pager";
import { replaceAddress, restText, textAddress } from "../route";
import { matcher } from "../search";
import { LoadStatus, useLoaded, usePager } from "./loading";
import { Command, Facts } from "./parts";
import { Choice, type Column, PagedTable, SearchForm } from "./table";
import { Text } from "./text";
import { Value } from "./value";

/** The number of attributes that get a column. An opened item shows all of its attributes. */
const COLUMNS_MAX = 12;
const CELL_LENGTH_MAX = 200;

/** The types that plain JSON cannot tell from others. */
const TYPE_NAMES: Record<string, string> = { B: "base64", BS: "set, base64", NS: "set", SS: "set" };

/** Matches a string that would be mistaken for a value of another type. */
const LIKE_JSON = /^(-?(0|[1-9]\d*)(\.\d+)?|true|false|null|["[{].*)$/s;

/** `isKey` says that all items have the same type here, so that strings and bytes need no quotes. */
function Cell({ attribute, isKey }: { attribute: dynamodb.Attribute | undefined; isKey: boolean }) {
  if (attribute === undefined) {
    return null;
  }
  const [type = "", value] = Object.entries(attribute)[0] ?? [];
  const isBare = isKey || (type === "S" && !LIKE_JSON.test(String(value)));
  const text = isBare ? String(value) : dynamodb.plainJson(attribute);
  return (
    <>
      <Text text={text.slice(0, CELL_LENGTH_MAX).replace(/[\ud800-\udbff]$/, "")} />
      {text.length > CELL_LENGTH_MAX && <span class="faint">…</span>}
      {!isKey && TYPE_NAMES[type] && <span class="faint"> {TYPE_NAMES[type]}</span>}
    </>
  );
}

function ItemView({ item, close }: { item: dynamodb.Item; close: () => void }) {
  const [hasTypes, setHasTypes] = useState(false);
  const dialog = useRef<HTMLDialogElement>(null);
  useEffect(() => dialog.current?.showModal(), []);
  return (
    <dialog ref={dialog} class="panel" aria-label="Item" onClose={close}>
      <header>
        <h2>Item</h2>
        <label class="switch">
          <input type="checkbox" checked={hasTypes} onChange={() => setHasTypes(!hasTypes)} />
          Types
        </label>
        <button type="button" onClick={() => dialog.current?.close()}>
          Close
        </button>
      </header>
      <Value value={fromText(hasTypes ? JSON.stringify(item) : dynamodb.plainJson({ M: item }))} />
    </dialog>
  );
}

function Items({ table }: { table: dynamodb.Table }) {
  const [kind, setKind] = useState("contains");
  const [search, setSearch] = useState<dynamodb.Search>({ kind: "partition", text: "" });
  const [opened, setOpened] = useState<dynamodb.Item | undefined>(undefined);
  const pager = usePager(dynamodb.items(table, search), [search]);
  const names = dynamodb.attributeNames(table, pager.page.value.rows);
  const find = (text: string) => setSearch({ kind: kind as dynamodb.Search["kind"], text });
  const columns = names.slice(0, COLUMNS_MAX).map((name, at): Column<dynamodb.Item> => {
    const isKey = dynamodb.keyNames(table).includes(name);
    const text = (item: dynamodb.Item) => <Cell attribute={dynamodb.attributeOf(item, name)} isKey={isKey} />;
    const open = (item: dynamodb.Item) => (
      <button type="button" class="link" onClick={() => setOpened(item)}>
        {text(item)}
      </button>
    );
    return { title: readableText(name), class: "code attribute", cell: at === 0 ? open : text };
  });
  const kinds: [string, string][] = [
    ["contains", "An attribute contains"],
    ["partition", "The partition key is"],
  ];
  const [empty, total] = search.text ? ["No items match.", undefined] : ["No items.", table.ItemCount];
  return (
    <>
      <SearchForm label="Search items" search={find}>
        <Choice label="Kind of search" value={kind} options={kinds} choose={setKind} />
      </SearchForm>
      {names.length > COLUMNS_MAX && (
        <p class="note">
          The table shows {COLUMNS_MAX} of {names.length} attributes. Open an item to see all.
        </p>
      )}
      <PagedTable label="Items" {...{ pager, columns, empty, total }} />
      {opened && <ItemView item={opened} close={() => setOpened(undefined)} />}
    </>
  );
}

function tableFacts(table: dynamodb.Table, expiry: string | undefined): [string, string][] {
  const keys = dynamodb
    .keyNames(table)
    .map((name, at): [string, string] => [
      at === 0 ? "Partition key" : "Sort key",
      `${readableText(name)} (${dynamodb.keyType(table, name)})`,
    ]);
  const indexes = [...(table.GlobalSecondaryIndexes ?? []), ...(table.LocalSecondaryIndexes ?? [])];
  return [
    ...keys,
    ["Items", format.count(table.ItemCount)],
    ["Size", format.bytes(table.TableSizeBytes)],
    ["Indexes", indexes.map((index) => index.IndexName).join(", ") || "none"],
    ["Stream", table.StreamSpecification?.StreamViewType ?? "off"],
    ["TTL attribute", expiry === undefined ? "none" : readableText(expiry)],
  ];
}

function TableView({ name }: { name: string }) {
  const loaded = useLoaded(() => Promise.all([dynamodb.describe(name), dynamodb.expiryAttribute(name)]), []);
  const { value } = loaded;
  return (
    <article aria-label={`Table ${name}`}>
      <h2 class="path">{readableText(name)}</h2>
      <LoadStatus of={loaded} />
      {value && (
        <>
          <Facts facts={tableFacts(...value)} />
          <Items table={value[0]} />
          <p class="same">
            <Command
              text={`quoratectl dynamodb scan ${name.startsWith("-") ? "-- " : ""}${value[0].TableName}`}
            />
          </p>
        </>
      )}
    </article>
  );
}

/** `prefixes` and `names` are what the user may read. As in the API, listing needs a permission for all tables. */
function Tables({ prefixes, names }: { prefixes: Bytes[]; names: Bytes[] }) {
  const [search, setSearch] = useState("");
  const mayList = prefixes[0] === "";
  const granted = async () => names.filter(matcher(search));
  const source = mayList ? dynamodb.tableNames(search) : sliced(granted, async (name) => readable(name));
  const pager = usePager(source as (cursor: unknown) => ReturnType<typeof source>, [
    search,
    mayList,
    names.join(),
  ]);
  const [first] = pager.page.value.rows;
  useEffect(() => {
    if (first !== undefined && restText.value === "") {
      replaceAddress(textAddress("dynamodb", first));
    }
  }, [first, restText.value]);
  const link = (name: string) => <a href={textAddress("dynamodb", name)}>{name}</a>;
  const empty = `No tables${mayList ? "" : " that you may list"}${search ? " match" : ""}.`;
  const opens = !mayList && prefixes.length > 0;
  const find = (text: string) =>
    opens && text ? location.assign(textAddress("dynamodb", text)) : setSearch(text);
  return (
    <>
      <SearchForm label={opens ? "Name of a table" : "Search tables"} search={find} />
      {opens && (
        <p class="note">
          Enter a name to open a table. You may read
          {prefixes.map((prefix) => (
            <code key={prefix}>{readable(prefix)}*</code>
          ))}
        </p>
      )}
      <PagedTable
        label="Tables"
        columns={[{ title: "Table", class: "main code", cell: link }]}
        {...{ pager, empty }}
        isSelected={(name) => name === restText.value}
      />
    </>
  );
}

export function DynamoDbPage() {
  const grants = useLoaded(() => grantsOf(user.value ?? null), [user.value]);
  const name = restText.value;
  return (
    <div class="panes narrow">
      <div class="panel">
        <LoadStatus of={grants} />
        {grants.value && <Tables {...namesBelow(grants.value, "dynamodb/" as Bytes)} />}
      </div>
      <div class="panel">
        {name ? <TableView key={name} name={name} /> : <p class="empty">Choose a table to see its items.</p>}
      </div>
    </div>
  );
}

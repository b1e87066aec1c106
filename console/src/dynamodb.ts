/** DynamoDB's tables and items, read with the API's own requests. */
import { post } from "./api";
import { PAGE_ROWS, type Source } from "./pager";
import { matcher, unescaped } from "./search";

/** A value with its type, such as `{"S": "text"}`. */
export type Attribute = Record<string, unknown>;
export type Item = Record<string, Attribute>;

type KeySchema = { AttributeName: string; KeyType: "HASH" | "RANGE" }[];

export interface Table {
  TableName: string;
  ItemCount: number;
  TableSizeBytes: number;
  KeySchema: KeySchema;
  AttributeDefinitions: { AttributeName: string; AttributeType: string }[];
  GlobalSecondaryIndexes?: { IndexName: string }[];
  LocalSecondaryIndexes?: { IndexName: string }[];
  StreamSpecification?: { StreamEnabled: boolean; StreamViewType?: string };
}

/** The number of items that one request of a search examines, unless they exceed the API's limit of 1 MB. */
const SEARCHED_ITEMS = 2000;

export const describe = async (TableName: string): Promise<Table> =>
  (await post<{ Table: Table }>("dynamodb/DescribeTable", { TableName })).Table;

/** The attribute by which items expire; undefined if they do not. */
export async function expiryAttribute(TableName: string): Promise<string | undefined> {
  type Raw = { TimeToLiveDescription: { AttributeName?: string } };
  return (await post<Raw>("dynamodb/DescribeTimeToLive", { TableName })).TimeToLiveDescription.AttributeName;
}

/** The names of the tables that match `search`. */
export const tableNames =
  (search: string): Source<string, string> =>
  async (ExclusiveStartTableName) => {
    type Raw = { TableNames: string[]; LastEvaluatedTableName?: string };
    const raw = await post<Raw>("dynamodb/ListTables", { ExclusiveStartTableName });
    const rows = raw.TableNames.filter(matcher(search));
    return { rows, next: raw.LastEvaluatedTableName };
  };

export const keyNames = (table: Table): string[] => table.KeySchema.map((key) => key.AttributeName);

export const keyType = (table: Table, name: string): string =>
  table.AttributeDefinitions.find((it) => it.AttributeName === name)?.AttributeType ?? "S";

export interface Search {
  /** `partition` finds the items with this partition key, `contains` those with the text in any attribute. */
  kind: "partition" | "contains";
  text: string;
}

/** The operation and the parameters that read the candidates for `search`. */
export function requestFor(table: Table, search: Search): [string, object] {
  const { TableName } = table;
  if (search.text === "") {
    return ["Scan", { TableName, Limit: PAGE_ROWS }];
  }
  if (search.kind === "partition") {
    const [name = ""] = keyNames(table);
    const expression = {
      KeyConditionExpression: "#key = :key",
      ExpressionAttributeNames: { "#key": name },
      ExpressionAttributeValues: { ":key": { [keyType(table, name)]: unescaped(search.text) } },
    };
    return ["Query", { TableName, Limit: PAGE_ROWS, ...expression }];
  }
  // The API's filters cannot look into maps and lists, so the page compares the items itself.
  return ["Scan", { TableName, Limit: SEARCHED_ITEMS }];
}

/** The strings in `attribute` at any depth, without the escapes that they have in JSON. */
function stringsOf({ S, SS, L, M }: Attribute): string[] {
  const inner = Object.values((L ?? M ?? []) as Item);
  return [(S ?? SS ?? []) as string | string[], Object.keys(M ?? {}), ...inner.map(stringsOf)].flat();
}

/** Tests whether an attribute of an item contains `text`. */
export function itemMatcher(text: string): (item: Item) => boolean {
  const matches = matcher(text);
  return (item) => Object.values(item).some((it) => matches(plainJson(it)) || stringsOf(it).some(matches));
}

export const items =
  (table: Table, search: Search): Source<Item, Item> =>
  async (ExclusiveStartKey) => {
    const [operation, parameters] = requestFor(table, search);
    type Raw = { Items: Item[]; LastEvaluatedKey?: Item };
    const raw = await post<Raw>(`dynamodb/${operation}`, { ...parameters, ExclusiveStartKey });
    const rows = search.kind === "contains" ? raw.Items.filter(itemMatcher(search.text)) : raw.Items;
    return { rows, next: raw.LastEvaluatedKey };
  };

/** An attribute as JSON without types. Numbers keep all their digits, and bytes stay in base64. */
export function plainJson(attribute: Attribute): string {
  const [type, value] = Object.entries(attribute)[0] ?? [];
  switch (type) {
    case "N":
      return String(value);
    case "NS":
      return `[${(value as string[]).join(", ")}]`;
    case "NULL":
      return "null";
    case "L":
      return `[${(value as Attribute[]).map(plainJson).join(", ")}]`;
    case "M": {
      const fields = Object.entries(value as Item);
      return `{${fields.map(([name, inner]) => `${JSON.stringify(name)}: ${plainJson(inner)}`).join(", ")}}`;
    }
    default:
      return JSON.stringify(value);
  }
}

/** The attribute `name` of an item. An item may have attributes such as `constructor`, or lack them. */
export const attributeOf = (item: Item, name: string): Attribute | undefined =>
  Object.hasOwn(item, name) ? item[name] : undefined;

/** The names of the attributes of `found`: the table's key, then the others from the most to the least frequent. */
export function attributeNames(table: Table, found: Item[]): string[] {
  const counts = new Map<string, number>();
  for (const name of found.flatMap((item) => Object.keys(item))) {
    counts.set(name, (counts.get(name) ?? 0) + 1);
  }
  const others = [...counts].sort(([, one], [, other]) => other - one).map(([name]) => name);
  return [...new Set([...keyNames(table), ...others])];
}

/** DynamoDB's tables and items, read with the API's own requests. */
import { post } from "./api";
import { PAGE_ROWS, type Source } from "./pager";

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

/** The names of the tables that contain `search`, in any case. */
export const tableNames =
  (search: string): Source<string, string> =>
  async (ExclusiveStartTableName) => {
    type Raw = { TableNames: string[]; LastEvaluatedTableName?: string };
    const raw = await post<Raw>("dynamodb/ListTables", { ExclusiveStartTableName });
    const rows = raw.TableNames.filter((name) => name.toLowerCase().includes(search.toLowerCase()));
    return { rows, next: raw.LastEvaluatedTableName };
  };

export const keyNames = (table: Table): string[] => table.KeySchema.map((key) => key.AttributeName);

export const keyType = (table: Table, name: string): string =>
  table.AttributeDefinitions.find((it) => it.AttributeName === name)?.AttributeType ?? "S";

export type Search =
  /** A Query for the items with this partition key. */
  | { kind: "partition"; text: string }
  /** A Scan for the items in which one of `attributes` contains the text, or equals it as a number. */
  | { kind: "contains"; text: string; attributes: string[] };

/** The operation and the parameters that find the items of `search`. */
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
      ExpressionAttributeValues: { ":key": { [keyType(table, name)]: search.text } },
    };
    return ["Query", { TableName, Limit: PAGE_ROWS, ...expression }];
  }
  const isNumber = /^-?\d{1,19}(\.\d{1,19})?$/.test(search.text);
  const condition = (_: string, at: number) =>
    `contains(#a${at}, :text)${isNumber ? ` OR #a${at} = :number` : ""}`;
  const expression = {
    FilterExpression: search.attributes.map(condition).join(" OR "),
    ExpressionAttributeNames: Object.fromEntries(search.attributes.map((name, at) => [`#a${at}`, name])),
    ExpressionAttributeValues: {
      ":text": { S: search.text },
      ...(isNumber && { ":number": { N: search.text } }),
    },
  };
  return ["Scan", { TableName, Limit: SEARCHED_ITEMS, ...expression }];
}

export const items =
  (table: Table, search: Search): Source<Item, Item> =>
  async (ExclusiveStartKey) => {
    const [operation, parameters] = requestFor(table, search);
    type Raw = { Items: Item[]; LastEvaluatedKey?: Item };
    const raw = await post<Raw>(`dynamodb/${operation}`, { ...parameters, ExclusiveStartKey });
    return { rows: raw.Items, next: raw.LastEvaluatedKey };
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

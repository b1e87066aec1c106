// Fills the cluster: 100,000 entries in each API, names and values that look like HTML, and users.
import { createHash } from "node:crypto";
import { base64, call, dynamodb, put, redis, zookeeper } from "./clients.js";

const MANY = 100_000;
export const HOSTILE = "<img src=x onerror=document.title='hacked'>";
export const SCRIPT = `<script>document.title = "hacked"</script>${HOSTILE}`;

/** The names from 000000 to 099999, in batches. */
const batches = (size) =>
  Array.from({ length: MANY / size }, (_, batch) =>
    Array.from({ length: size }, (_, at) => String(batch * size + at).padStart(6, "0")),
  );

/** Runs `work` for all items, several at a time, so that writes share log entries. */
async function inParallel(items, work) {
  const queue = items.values();
  const worker = async () => {
    for (const item of queue) {
      await work(item);
    }
  };
  await Promise.all(Array.from({ length: 8 }, worker));
}

/** A field of Protocol Buffers with up to 127 bytes. */
const field = (number, ...parts) => String.fromCharCode(8 * number + 2, parts.join("").length) + parts.join("");

async function fillEtcd() {
  const putMany = (name) => ({ request_put: { key: base64(`/many/${name}`), value: base64("x") } });
  await inParallel(batches(100), (names) => call("kv/txn", { success: names.map(putMany) }));
  for (const workers of [4, 5, 6]) {
    await put("/app/web.json", `{"listen":":80","workers":${workers}}`);
  }
  await put(`/app/${HOSTILE}`, SCRIPT);
  const configMap = field(1, field(1, "web")) + field(2, field(1, "motd"), field(2, HOSTILE));
  await put("/registry/configmaps/web", `k8s\0${field(1, field(1, "v1"), field(2, "ConfigMap"))}${field(2, configMap)}`);
  for (const value of ["", ""]) {
    const { ID } = await call("lease/grant", { TTL: 3600 });
    await put(`jobs/${BigInt(ID).toString(16)}`, value, { lease: ID });
  }
}

async function fillRedis() {
  await redis([
    ...batches(1000).map((names) => ["MSET", ...names.flatMap((name) => [`many:${name}`, "x"])]),
    ...batches(1000).map((names) => ["RPUSH", "app:queue", ...names]),
    ["SET", `app:${HOSTILE}`, SCRIPT, "EX", 36_000],
    ["HSET", "app:profile", HOSTILE, SCRIPT, "name", "Zoë"],
    ["XADD", "app:events", "1-1", HOSTILE, SCRIPT],
    ["SET", "secret", "swordfish"],
  ]);
}

async function fillZooKeeper() {
  const create = await zookeeper();
  const digest = `ann:${createHash("sha1").update("ann:secret").digest("base64")}`;
  await create([
    { path: "/many" },
    { path: "/app", data: '{"replicas":3}' },
    { path: `/app/${HOSTILE}`, data: SCRIPT },
    { path: "/app/leader", data: "host-1", flags: 1 },
    { path: "/private", data: "swordfish", acl: [[31, "digest", digest], [4, "world", "anyone"]] },
    { path: "/private/needle" },
  ]);
  for (const names of batches(1000)) {
    await create(names.map((name) => ({ path: `/many/${name}` })));
  }
}

async function fillDynamoDb() {
  for (const TableName of ["app", "secrets"]) {
    await dynamodb("CreateTable", {
      TableName,
      BillingMode: "PAY_PER_REQUEST",
      AttributeDefinitions: [{ AttributeName: "id", AttributeType: "S" }],
      KeySchema: [{ AttributeName: "id", KeyType: "HASH" }],
    });
  }
  await inParallel(batches(25), (names) => {
    const app = names.map((name) => ({ PutRequest: { Item: { id: { S: name } } } }));
    return dynamodb("BatchWriteItem", { RequestItems: { app } });
  });
  const Item = { id: { S: HOSTILE }, [HOSTILE]: { L: [{ S: SCRIPT }] }, total: { N: "12345678901234567890.5" } };
  await dynamodb("PutItem", { TableName: "app", Item });
}

export const fill = () => Promise.all([fillEtcd(), fillRedis(), fillZooKeeper(), fillDynamoDb()]);

/** Adds root, the user `app`, who may read a part of each API, and more users than fit on a page. */
export async function addUsers() {
  for (const name of ["root", "app", HOSTILE]) {
    await call("auth/user/add", { name, password: "secret" });
    await call("auth/role/add", { name });
    await call("auth/user/grant", { user: name, role: name });
  }
  for (const [name, key, end] of [
    ["app", "/app/", "/app0"],
    ["app", "/many/", "/many0"],
    ["app", "redis/0/app:", "redis/0/app;"],
    ["app", "redis/0/many:", "redis/0/many;"],
    ["app", "dynamodb/app", ""],
    [HOSTILE, SCRIPT, ""],
  ]) {
    await call("auth/role/grant", { name, perm: { permType: "READ", key: base64(key), range_end: base64(end) } });
  }
  await inParallel(batches(100)[0], (name) => call("auth/user/add", { name: `user-${name}`, options: { no_password: true } }));
}

// Just enough of each API's protocol to fill a cluster with data.
import assert from "node:assert/strict";
import { once } from "node:events";
import { connect } from "node:net";

const list = (name) => process.env[name].split(/[ ,]/);

export const endpoints = list("ENDPOINTS");

export const base64 = (bytes) => Buffer.from(bytes).toString("base64");

/** Calls etcd's JSON gateway. */
export async function call(path, body, token = undefined) {
  const headers = token ? { authorization: token } : {};
  const response = await fetch(`${endpoints[0]}/v3/${path}`, { method: "POST", headers, body: JSON.stringify(body) });
  assert.equal(response.status, 200, `${path}: ${await response.clone().text()}`);
  return response.json();
}

export const put = (key, value, more = {}) => call("kv/put", { key: base64(key), value: base64(value), ...more });

/** The value of a key as text; undefined if the key does not exist. */
export async function get(key) {
  const { kvs } = await call("kv/range", { key: base64(key) });
  return kvs && Buffer.from(kvs[0].value ?? "", "base64").toString();
}

export const remove = (key) => call("kv/deleterange", { key: base64(key) });

async function open(address) {
  const socket = connect(Number(address.split(":").at(-1)), "127.0.0.1");
  await once(socket, "connect");
  return socket;
}

/** Executes Redis commands, each an array of words. */
export async function redis(commands) {
  const socket = await open(list("REDIS_URLS")[0]);
  const bulk = (word) => `$${Buffer.byteLength(String(word))}\r\n${word}\r\n`;
  socket.write([...commands, ["QUIT"]].map((words) => `*${words.length}\r\n${words.map(bulk).join("")}`).join(""));
  assert.doesNotMatch((await socket.toArray()).join(""), /^-/m);
}

export async function dynamodb(operation, parameters) {
  const headers = { "content-type": "application/x-amz-json-1.0", "x-amz-target": `DynamoDB_20120810.${operation}` };
  const response = await fetch(list("DYNAMODB_URLS")[0], { method: "POST", headers, body: JSON.stringify(parameters) });
  assert.equal(response.status, 200, await response.text());
}

/** Encodes ZooKeeper's fields: a number is an int, a boolean a byte, and a string has its length before it. */
function jute(...fields) {
  const parts = fields.map((field) => {
    if (typeof field === "string") {
      return jute(Buffer.byteLength(field), Buffer.from(field));
    }
    if (typeof field !== "number") {
      return typeof field === "boolean" ? Buffer.of(field) : field;
    }
    const int = Buffer.alloc(4);
    int.writeInt32BE(field);
    return int;
  });
  return Buffer.concat(parts);
}

/** Opens a ZooKeeper session, which stays alive until the process exits. Returns a function that creates znodes. */
export async function zookeeper() {
  const socket = await open(list("ZOOKEEPER_ADDRESSES")[0]);
  const send = (frame) => socket.write(jute(frame.length, frame));
  const chunks = socket[Symbol.asyncIterator]();
  let received = Buffer.alloc(0);
  const receive = async () => {
    while (received.length < 4 || received.length < 4 + received.readInt32BE()) {
      received = Buffer.concat([received, (await chunks.next()).value]);
    }
    const frame = received.subarray(4, 4 + received.readInt32BE());
    received = received.subarray(4 + frame.length);
    return frame.readInt32BE() === PING_XID ? receive() : frame;
  };
  const [PING_XID, CREATE, PING, MULTI] = [-2, 1, 11, 14];
  send(jute(0, 0, 0, 40_000, 0, 0, "\0".repeat(16), false));
  await receive();
  setInterval(() => send(jute(PING_XID, PING)), 5000).unref();
  // Members are killed at the end of the test.
  socket.on("error", () => undefined);
  return async (znodes) => {
    const creates = znodes.map(({ path, data = "", acl = [[31, "world", "anyone"]], flags = 0 }) =>
      jute(CREATE, false, -1, path, data, acl.length, ...acl.flat(), flags),
    );
    socket.ref();
    send(jute(1, MULTI, ...creates, -1, true, -1));
    const reply = await receive();
    socket.unref();
    assert.deepEqual([reply.readInt32BE(12), reply.readInt32BE(16)], [0, CREATE], znodes[0].path);
  };
}

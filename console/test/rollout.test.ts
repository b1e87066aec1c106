import assert from "node:assert/strict";
import { type TestContext, test } from "node:test";
import { type Bytes, fromText } from "../src/bytes";
import { followedPrefixes, readRollouts, rolloutCommand } from "../src/rollout";

/** Replaces the member by one that has `reports` below `quorate-reports:`, and no other keys. */
function serve(context: TestContext, reports: Record<string, string>): void {
  const kvs = Object.entries(reports).map(([key, value]) => ({
    key: btoa(`quorate-reports:${key}`),
    value: btoa(fromText(value)),
    mod_revision: "9",
    lease: key.endsWith("/alive") ? "7" : undefined,
  }));
  context.mock.method(globalThis, "fetch", async (_: string, init: RequestInit) =>
    Response.json(atob(JSON.parse(String(init.body)).key) === "quorate-reports:" ? { kvs } : {}),
  );
}

const RECORD = JSON.stringify({ revision: 5, seen_revision: 5, seen_keys: 0 });
const turn = (name: unknown, more = {}) =>
  JSON.stringify({ name, id: "9f", seen_revision: 5, seen_keys: 0, error: null, ...more });

test("the state of a turn follows from its error and its lease", async (context) => {
  serve(context, {
    "/a#b/#/turns/0": turn("wéb"),
    "/a#b/#/turns/0/alive": "",
    "/a#b/#/turns/1": turn("b", { error: "slow", retrying: true }),
    "/a#b/#/turns/1/alive": "",
    "/a#b/#/turns/2": turn("c", { error: "" }),
    "/a#b/#/turns/2/alive": "",
    "/a#b/#/turns/3/alive": "",
    "/a#b/#/turns/~1f": turn("d", { error: "slow", retrying: true }),
  });
  const [rollout] = await readRollouts(null);
  assert.equal(rollout?.prefix, "/a#b/");
  assert.deepEqual(
    rollout?.turns.map(({ name, state, error, hasStoppedRollout }) => [
      name,
      state,
      error,
      hasStoppedRollout,
    ]),
    [
      [fromText("wéb"), "applying", undefined, false],
      ["b", "retrying", "slow", false],
      ["c", "failed", "", true],
      ["d", "lost", "slow", true],
    ],
  );
});

test("a malformed turn stops the rollout under the name of its slot", async (context) => {
  for (const value of ["", "null", "[]", "{}", turn(5)]) {
    serve(context, { "/a/#/turns/7": value, "/a/#/turns/7/alive": "" });
    const expected = { slot: "7", name: "7", state: "malformed", error: undefined, hasStoppedRollout: true };
    assert.deepEqual((await readRollouts(null))[0]?.turns, [expected], value);
  }
});

test("turns change no status, and a holder without a record is gone", async (context) => {
  serve(context, {
    "/a/#/proven": "{}",
    "/a/#/queue/5-1": "c",
    "/a/#/queue/5-2": "d",
    "/a/#/queue/5-3": "d",
    "/a/#/turns/0": turn("a"),
    "/a/#/turns/1": turn("b"),
    "/a/#a/alive": "",
    "/a/#a/given-up": "",
    "/a/#a/record": RECORD,
    "/b/#/proven": "{}",
    "/b/#/urgent": "{}",
    "/b/#a/given-up": "",
  });
  const [rollout, ...others] = await readRollouts(null);
  assert.deepEqual(others, []);
  assert.equal(rollout?.waiting, 2);
  const reports = rollout?.reports.map(({ name, status, isGivenUp }) => `${name} ${status} ${isGivenUp}`);
  assert.deepEqual(reports, ["b gone false", "a current true"]);
  const stopped = rollout?.turns.filter((it) => it.hasStoppedRollout).map(({ name }) => name);
  assert.deepEqual(stopped, ["a", "b"], "giving up deletes a turn, so one that exists counts");
});

test("a change concerns every prefix of its keys that has reporters", async (context) => {
  serve(context, { "/#a/record": "", "/a/#a/record": "", "/a/b#/proven": "", "/a/bc#a/record": "" });
  assert.deepEqual(await followedPrefixes(null, ["x", "/a/b"] as Bytes[]), ["/", "/a/"]);
  assert.deepEqual(await followedPrefixes(null, ["x"] as Bytes[]), []);
});

test("commands are quoted for a shell", () => {
  const command = (prefix: string, name: string) => rolloutCommand(prefix as Bytes, name as Bytes);
  assert.equal(command("/a/", "web1"), "quoratectl rollout /a/ --give-up=web1");
  assert.equal(command("/a b/", "$(it's)"), `quoratectl rollout '/a b/' --give-up='$(it'\\''s)'`);
  assert.equal(command("-a", "~1f"), "quoratectl rollout --give-up='~1f' -- -a");
  assert.equal(command("", "a\nb"), "quoratectl rollout '' --give-up=$'a\\x0ab'");
});

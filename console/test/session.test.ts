import assert from "node:assert/strict";
import { type TestContext, test } from "node:test";
import { needsLogin, sessions } from "../src/api";
import { overview, poll } from "../src/cluster";

/** Polls the cluster. The session changes before `response` arrives. */
async function pollAcrossSessions(context: TestContext, response: Response): Promise<void> {
  context.mock.method(globalThis, "fetch", async () => response);
  const polled = poll();
  sessions.value += 1;
  await polled;
}

test("a refusal from before a login does not bring back the form", async (context) => {
  needsLogin.value = false;
  await pollAcrossSessions(context, new Response("{}", { status: 401 }));
  assert.equal(needsLogin.value, false);
  context.mock.method(globalThis, "fetch", async () => new Response("{}", { status: 401 }));
  await poll();
  assert.equal(needsLogin.value, true);
});

test("a response from before a logout does not bring back the user", async (context) => {
  needsLogin.value = true;
  await pollAcrossSessions(context, Response.json({ user: "root", members: [] }));
  assert.equal(needsLogin.value, true);
  assert.equal(overview.value, undefined);
});

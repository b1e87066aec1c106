import assert from "node:assert/strict";
import { test } from "node:test";
import { Action, orphans, type Task } from "../src/action";
import { ApiError, NoResponse } from "../src/api";
import { overview } from "../src/cluster";
import { discardDrafts, drafts, setDraft } from "../src/drafts";
import { answer, ask, asked } from "../src/question";

const question = { title: "Delete a at revision 7?", verb: "Delete" };

/** A task that counts how often it was sent. */
function counted(more: Partial<Task> = {}) {
  const task = {
    name: "Delete a",
    sent: 0,
    work: async (): Promise<string> => `Sent ${++task.sent}.`,
    ...more,
  };
  return task;
}

test("an action that is under way is not sent again", async () => {
  const action = new Action();
  const task = counted();
  const runs = [action.run(task), action.run(task)];
  assert.equal(action.outcome.value.state, "busy");
  assert.deepEqual(await Promise.all(runs), [true, false]);
  assert.deepEqual(action.outcome.value, { state: "done", text: "Sent 1." });
});

test("only a refusal means that nothing was changed", async () => {
  const cases: [Error, string][] = [
    [new ApiError(403, "permission denied"), "refused"],
    [new ApiError(408, "context canceled"), "unknown"],
    [new ApiError(503, "request timed out"), "unknown"],
    [new NoResponse("lost"), "unknown"],
  ];
  for (const [error, state] of cases) {
    const action = new Action();
    assert.equal(await action.run({ name: "", work: () => Promise.reject(error) }), false);
    assert.equal(action.outcome.value.state, state);
    assert.match(action.outcome.value.text, new RegExp(error.message, "i"));
  }
});

test("a question is answered once, and only a yes sends the task", async () => {
  const action = new Action();
  const task = counted({ question });
  for (const isAgreed of [false, true]) {
    const runs = [action.run(task), action.run(task)];
    answer(isAgreed);
    answer(true);
    assert.deepEqual(await Promise.all(runs), [isAgreed, false]);
  }
  assert.equal(task.sent, 1);
});

test("a second question does not replace the open one", async () => {
  const first = ask(question);
  assert.equal(await ask({ title: "Another?", verb: "Yes" }), false);
  assert.equal(asked.value?.title, question.title);
  answer(true);
  assert.equal(await first, true);
});

test("an outcome outlasts its view", async () => {
  const action = new Action();
  const running = action.run(counted({ question }));
  action.detach();
  assert.deepEqual(orphans.value, []);
  answer(true);
  await running;
  assert.deepEqual(orphans.value, [action]);
  action.dismiss();
  assert.deepEqual(orphans.value, []);
});

test("drafts are discarded only after a question, or for another user", async () => {
  const logIn = (user: string | undefined) => {
    overview.value = user === undefined ? undefined : ({ user, members: [] } as never);
  };
  logIn("ann");
  setDraft("a", { name: "/a", address: "#/key//a", isChanged: true, fields: "text" });
  const discarding = discardDrafts();
  assert.equal(asked.value?.title, "Discard your unsaved changes to /a?");
  answer(false);
  assert.equal(await discarding, false);
  logIn(undefined);
  logIn("ann");
  assert.equal(drafts.value.size, 1);
  logIn("bob");
  assert.equal(drafts.value.size, 0);
});

import assert from "node:assert/strict";
import { type TestContext, test } from "node:test";
import { ApiError, NoResponse } from "../src/api";
import { isStale, Loader } from "../src/loader";

/** A loader whose loads the test ends, with a clock that the test advances. */
function controlled(context: TestContext, everyMs?: number) {
  context.mock.timers.enable({ apis: ["setTimeout"] });
  const loads: { resolve: (value: string) => void; reject: (error: Error) => void }[] = [];
  const loader = new Loader(
    () => new Promise<string>((resolve, reject) => loads.push({ resolve, reject })),
    everyMs,
  );
  const end = async (at: number, result: string | Error) => {
    typeof result === "string" ? loads[at]?.resolve(result) : loads[at]?.reject(result);
    await new Promise(setImmediate);
  };
  const seen = () => [loader.state.value.value, isStale(loader.state.value)];
  loader.restart();
  return { loader, loads, end, seen, tick: (ms: number) => context.mock.timers.tick(ms) };
}

test("after a failure, the value is stale until a retry succeeds", async (context) => {
  const { loader, end, seen, tick } = controlled(context);
  await end(0, "old");
  loader.refresh();
  await end(1, new NoResponse());
  assert.deepEqual(seen(), ["old", true]);
  tick(2000);
  await end(2, "new");
  assert.deepEqual(seen(), ["new", false]);
});

test("a refusal removes the value, and is not retried", async (context) => {
  const { loader, loads, end, seen, tick } = controlled(context);
  await end(0, "secret");
  loader.refresh();
  await end(1, new ApiError(403, "permission denied"));
  tick(60_000);
  assert.deepEqual([seen(), loads.length], [[undefined, true], 2]);
});

test("a poll that hangs makes the value stale", async (context) => {
  const { loader, loads, end, seen, tick } = controlled(context, 60_000);
  await end(0, "old");
  tick(60_000);
  assert.deepEqual(seen(), ["old", false]);
  tick(3000);
  assert.deepEqual(seen(), ["old", true]);
  await end(1, "new");
  loader.stop();
  tick(600_000);
  assert.deepEqual([seen(), loads.length], [["new", false], 2]);
});

test("a late response does not replace a newer one", async (context) => {
  const { loader, end, seen } = controlled(context);
  loader.restart();
  await end(1, "new");
  await end(0, "old");
  assert.deepEqual(seen(), ["new", false]);
});

test("refreshes during a load cause one more load after it", async (context) => {
  const { loader, loads, end, seen, tick } = controlled(context);
  loader.refresh();
  loader.refresh();
  await end(0, "first");
  tick(0);
  await end(1, "second");
  tick(60_000);
  assert.deepEqual([seen(), loads.length], [["second", false], 2]);
});

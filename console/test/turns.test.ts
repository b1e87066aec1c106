import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate } from "node:timers/promises";
import { post } from "../src/api";
import { Loader } from "../src/loader";
import { READS_MAX } from "../src/turns";

test("reads that hang take few connections, delay no action, and end with their views", async (context) => {
  const open = new Set<string>();
  context.mock.method(globalThis, "fetch", (url: string, { signal }: { signal: AbortSignal }) => {
    open.add(url);
    return url === "api/action"
      ? Promise.resolve(new Response("{}"))
      : new Promise((_, reject) =>
          signal.addEventListener("abort", () => open.delete(url) && reject(signal.reason)),
        );
  });
  const loaders = Array.from({ length: 10 }, (_, at) => new Loader(() => post(String(at), {})));
  const loads = loaders.map((loader) => loader.restart());
  await setImmediate();
  assert.equal(open.size, READS_MAX);
  await post("action", {});
  for (const loader of loaders.slice(0, -1)) {
    loader.stop();
  }
  await setImmediate();
  assert.deepEqual([...open], ["api/action", "api/9"]);
  loaders.at(-1)?.stop();
  await Promise.all(loads);
});

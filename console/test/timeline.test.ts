import assert from "node:assert/strict";
import { test } from "node:test";
import { byAge, seriesOf, sum } from "../src/timeline";

test("members are aligned by their newest samples, and pauses are gaps", () => {
  const samples = (...times: number[]) => byAge(times.map((at) => [at, [1, 0, 0, 0], 0, 0, null, 1]));
  const members = new Map([
    ["paused", samples(1005, 1020, 1025)],
    ["restarted", samples(5)],
  ]);
  assert.deepEqual(
    seriesOf(members, (it) => it.requests[0], sum),
    [1, undefined, undefined, 1, 2],
  );
  assert.equal(samples(5, 9005).length, 1, "older samples than an hour are dropped");
});

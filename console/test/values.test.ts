import assert from "node:assert/strict";
import { test } from "node:test";
import { type Bytes, fromText } from "../src/bytes";
import { brokenJson, difference, indented, shown } from "../src/values";

test("JSON is indented and stays what it is", () => {
  const json = '{"id":12345678901234567890,"a":[1,{"b":"x, {y}: \\"z\\""}],"none":{ },"empty":[]}';
  const expected = `{
  "id": 12345678901234567890,
  "a": [
    1,
    {
      "b": "x, {y}: \\"z\\""
    }
  ],
  "none": {},
  "empty": []
}`;
  assert.equal(indented(json), expected);
  for (const other of ["12", '"text"', "{", "plain"]) {
    assert.equal(indented(other), undefined, other);
  }
});

// Regression test: the page stopped working when it showed such a value.
test("JSON with very many levels stays as it is", () => {
  const json = "[".repeat(30_000) + "]".repeat(30_000);
  assert.equal(indented(json), undefined);
  assert.equal(shown(json as Bytes).text, json);
});

test("values are text, JSON or binary", () => {
  const format = (value: string) => shown(value as Bytes).format;
  assert.equal(format("a\tb\r\n"), "text");
  assert.equal(format("{}"), "JSON");
  assert.equal(format("a\0"), "binary");
  assert.equal(format("\xff"), "binary");
  assert.equal(shown("x".repeat(100_000) as Bytes).isCut, true);
});

test("differences go by lines", () => {
  const changes = difference(fromText('{"a":1,"b":2}'), fromText('{"a":1,"b":3}')) ?? [];
  const lines = changes.map(
    ({ value, added, removed }) => `${added ? "+" : removed ? "-" : ""}${value.trim()}`,
  );
  assert.deepEqual(lines, ['{\n  "a": 1,', '-"b": 2', '+"b": 3', "}"]);
});

test("only a value that replaces a JSON object or array must be JSON", () => {
  const breaks = (before: string, after: string) => brokenJson(before as Bytes, after as Bytes) !== undefined;
  for (const after of ['{"rate": 10,', "", "{'a': 1}", '"\xff"']) {
    assert.ok(breaks('{"rate": 5}', after) && breaks("\n[1]", after), after);
  }
  assert.ok(!breaks("{}", "[]") && !breaks("{}", "5"));
  assert.ok(!breaks("10", "10s") && !breaks("[section]", "[other]") && !breaks("", "{"));
});

import assert from "node:assert/strict";
import { test } from "node:test";
import { type Bytes, fromText } from "../src/bytes";
import { brokenJson, commonViews, difference, indented, shown } from "../src/values";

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
  assert.equal(shown(json as Bytes).text("Formatted"), json);
});

test("values are text, JSON or binary", () => {
  const format = (value: string) => shown(value as Bytes).format;
  assert.equal(format("a\tb\r\n"), "text");
  assert.equal(format("{}"), "JSON");
  assert.equal(format("a\0"), "binary");
  assert.equal(format("\xff"), "binary");
});

/** The difference as it is shown at first. */
function lines(before: string, after: string): string[] {
  const [from, to] = [fromText(before), fromText(after)];
  return difference(from, to, commonViews(from, to)[0]).map(({ sign, text }) => sign + text);
}

test("differences go by lines", () => {
  assert.deepEqual(lines('{"a":1,"b":2}', '{"a":1,"b":3}'), [
    " {",
    '   "a": 1,',
    '−  "b": 2',
    '+  "b": 3',
    " }",
  ]);
});

test("a difference in white space is shown", () => {
  assert.deepEqual(lines("abc", "abc\n"), ["−abc", "+abc\n"]);
  assert.deepEqual(lines("a\r\nb", "a\nb"), ["−a\r", "+a", " b"]);
  assert.deepEqual(lines('{"a":1}', '{"a": 1}'), ['−{"a":1}', '+{"a": 1}']);
  assert.deepEqual(lines("", "\n"), ["+\n"]);
});

test("a difference far into long values is shown", () => {
  for (const start of ["x".repeat(200_000), "line\n".repeat(40_000), "\0".repeat(200_000)]) {
    const changed = lines(`${start}old`, `${start}new`).filter((line) => /^[+−]/.test(line));
    assert.match(changed.join("|"), /^−.*old\|\+.*new$/);
  }
});

test("values that differ too much to compare are both shown", () => {
  const text = (letter: string) => Array.from({ length: 4000 }, (_, at) => letter + at).join("\n");
  assert.equal(lines(text("a"), text("b")).length, 8000);
});

test("only a value that replaces a JSON object or array must be JSON", () => {
  const breaks = (before: string, after: string) => brokenJson(before as Bytes, after as Bytes) !== undefined;
  for (const after of ['{"rate": 10,', "", "{'a': 1}", '"\xff"']) {
    assert.ok(breaks('{"rate": 5}', after) && breaks("\n[1]", after), after);
  }
  assert.ok(!breaks("{}", "[]") && !breaks("{}", "5"));
  assert.ok(!breaks("10", "10s") && !breaks("[section]", "[other]") && !breaks("", "{"));
});

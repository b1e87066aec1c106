import assert from "node:assert/strict";
import { test } from "node:test";
import { type Bytes, fromText } from "../src/bytes";
import { FILE_BYTES_MAX, FILE_KEYS_MAX, type Style, Writer } from "../src/transfer/document";
import { parse } from "../src/transfer/parse";

function written(style: Style, pairs: string[][]): string {
  const writer = new Writer(style);
  for (const [key, value] of pairs) {
    writer.write(key as Bytes, value as Bytes);
  }
  return writer.finish();
}

const parsed = async (...parts: BlobPart[]) => [...(await parse(new Blob(parts)))];

// biome-ignore format: a table
const TEXTS = [
  "", " ", "a", "3", "true", "No", "~", "null", "<<", "a=b", "a=b c", "base64", "a: b", "# a", "- a", "a # b", "'a'",
  '"a"', "\\", "|", "{}", "a\n", "\n", "a\nb", "a\nb\n", "a\n\nb\n", "a\n\n", " a\nb", "a\n  b", "a\n \nb",
  "a\tb\nc\t", "a\r\nb", "\0", "é😀\nü", "\x7f", "\x85", "\ufeffa", "a\n\ufeffb", "\u2028", "a:", "key: |\n  x",
  "---", "a\n---\nb", "a\n# b", "__proto__", "<b>", "x".repeat(5000), 'é"'.repeat(800),
].map(fromText);

test("every key and value survives a file", async () => {
  const all = String.fromCharCode(...Array(256).keys());
  for (const style of ["yaml", "json"] as const) {
    assert.deepEqual(await parsed(written(style, [])), []);
    const keys = [...TEXTS.slice(1), ...(style === "yaml" ? ["\xff", all.repeat(8)] : [])];
    for (const value of [...TEXTS, all]) {
      const pairs = keys.map((key) => [key, value]);
      assert.deepEqual(await parsed(written(style, pairs)), pairs);
    }
    // The first key determines which format is detected.
    for (const key of keys) {
      assert.deepEqual(await parsed(written(style, [[key, "x"]])), [[key, "x"]]);
    }
    const large = [["a", '"\\'.repeat(700_000)]];
    assert.ok((await parsed(written(style, large)))[0]?.[1] === large[0]?.[1]);
  }
  assert.throws(() => written("json", [["a\xff", ""]]), /a\\xff is not text.*Export as YAML/);
});

test("files look like those of quoratectl", () => {
  const pairs = Object.entries({ "/a": "blue", "/b": "x\ny\n", "/c": "3", "/d": "\xff" });
  assert.equal(written("yaml", pairs), '/a: blue\n/b: |\n  x\n  y\n/c: "3"\n/d: {base64: "/w=="}\n');
  assert.equal(written("json", pairs.slice(2)), '{\n  "/c": "3",\n  "/d": {"base64": "/w=="}\n}\n');
});

test("byte-order marks, UTF-16 and line ends do not change the result", async () => {
  for (const text of ["a: |\n  é😀\n  y\nb: 1\n", '{\n"a": "é😀\\ny\\n",\n"b": 1\n}\n']) {
    for (const end of ["\n", "\r\n", "\r"]) {
      const marked = `\ufeff${text.replaceAll("\n", end)}`;
      const utf16 = () => Buffer.from(marked, "utf16le");
      for (const file of [marked.slice(1), marked, utf16(), utf16().swap16()]) {
        assert.deepEqual(Object.fromEntries(await parsed(file)), { a: fromText("é😀\ny\n"), b: "1" });
      }
    }
  }
  await assert.rejects(parsed(Buffer.from("a: 1\nb: Grüße", "latin1")), /Line 2 is not UTF-8/);
  await assert.rejects(parsed(Buffer.from("a: 1", "utf16le")), /UTF-16 with a byte-order mark/);
});

test("edited files mean the same as for quoratectl", async () => {
  const cases: [string, object][] = [
    ["# top\n---\na: 1.10 # note\n\nb:\nc: # none\n", { a: "1.10", b: "", c: "" }],
    ["a b: http://c/#d  \n'e''': 'f\\n'", { "a b": "http://c/#d", "e'": "f\\n" }],
    ['a: "\\x41\\U0001f389\\e"', { a: fromText("A🎉\x1b") }],
    ["a: {base64: /w==}\nb: !!binary /w==", { a: "\xff", b: "\xff" }],
    ["a: |\n  secret", { a: "secret" }],
    ["a: |\n\n    x\n\n     y\n\n# note\nb: |\nc: |\n  x\n  ", { a: "\nx\n\n y\n", b: "", c: "x\n" }],
    ['{"a": 12345678901234567890.10, "b": true,}', { a: "12345678901234567890.10", b: "true" }],
    ['{"a": {\n  "base64": "/w=="\n}, "b": "\\ud83c\\udf89"}', { a: "\xff", b: fromText("🎉") }],
    [
      'a: >\n  x\n  y\nb: c\n  d\ne: "f\n  g"\nh: |+\n  x\n\n',
      { a: "x y\n", b: "c d", e: "f g", h: "x\n\n" },
    ],
    ["a: !!binary |\n  /w\n  ==\nb: >\n  x", { a: "\xff", b: "x" }],
    ["---\n# none\n", {}],
    ["", {}],
  ];
  for (const [text, expected] of cases) {
    assert.deepEqual(Object.fromEntries(await parsed(text)), expected, text);
  }
});

test("other files are refused with their line", async () => {
  // biome-ignore format: a table
  const others = [
    "b:\n  c: 1", "b:\n- 1", "b: [1]", "b: *x", 'b: "c\nd: e"', "b: !!null x", "? b",
    "b: c: d", "<<: x", "---\nb: 1", "B=1", 'B="x: y"', "b: {base64: true}", "b: {c: d}", "b: !include c",
    'b: [\n  "c"\n]', 'b: {\n"c": 1\n}',
  ];
  for (const text of others) {
    await assert.rejects(parsed(`a: 1\n${text}\n`), /Line [234]: expected .*quoratectl import/, text);
  }
  const cases: [string, RegExp][] = [
    ["a: 1\n'a': 2", /Line 2: duplicate key a/],
    ['{"a": 1,\n"a": 1}', /Line 2: duplicate key a/],
    ["a: ~", /null/],
    ['{"a": null}', /null/],
    ['{"": 1}', /the key is empty/],
    ['{"a": {"b": 1}}', /quoratectl import/],
    ['{"a": 1}\n{"b": 2}', /quoratectl import/],
    ['[{"key": "a"}]', /quoratectl import/],
    ['{"a": "b",\n', /Line 2: expected valid/],
    ['{"a": None}', /JSON's syntax/],
    ['{"a": 1 // b\n}', /JSON's syntax/],
    ['{"a": "C:\\app"}', /JSON's syntax/],
    ["a: &a x\nb: [*a, *a]", /Line 2: expected text/],
    ['a: "C:\\dir"', /Invalid escape sequence \\d/],
    ['a: "\\ud83c"', /surrogate/],
    ["a: {base64: abc}", /invalid base64/],
    ["a: {base64: /1==}", /invalid base64/],
  ];
  for (const [text, expected] of cases) {
    await assert.rejects(parsed(text), expected, text);
  }
});

test("files beyond the limits are refused, large ones unread", async () => {
  await assert.rejects(parse({ size: FILE_BYTES_MAX + 1 } as Blob), /32 MiB.*quoratectl import/);
  const lines = Array.from({ length: FILE_KEYS_MAX + 1 }, (_, at) => `k${at}:\n`);
  await assert.rejects(parsed(lines.join("")), /100,000 keys.*quoratectl import/);
  for (const level of ["- ", "? ", "[", "{a: "]) {
    await assert.rejects(parsed(`a:\n  ${level.repeat(1 << 20)}`), /Line 2: expected text/);
  }
  await assert.rejects(parsed(`a: [${"1,".repeat(1 << 20)}]`), /too many/);
});

test("formats that resemble YAML are refused by name", async () => {
  const file = new Blob(["password: abc #1"]);
  for (const name of ["a.properties", "A.INI", "a.properties.bak"]) {
    await assert.rejects(parse(file, name), /not \.(properties|INI) files/);
  }
  assert.equal((await parse(file, "a.env.yaml")).size, 1);
});

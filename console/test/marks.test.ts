import assert from "node:assert/strict";
import { test } from "node:test";
import { type Bytes, fromText, readable } from "../src/bytes";
import { marksOf, split } from "../src/marks";

const line = (text: string) => readable(fromText(text));

const block = (text: string) =>
  split(text, marksOf(text, "block"))
    .map((part) => (typeof part === "string" ? part : `[${part.sign}]`))
    .join("");

test("a line marks the spaces that a browser would drop", () => {
  assert.deepEqual(["bob", " bob", "bob ", "a b", "a  b"].map(line), ["bob", "␣bob", "bob␣", "a b", "a␣␣b"]);
});

test("a line marks what looks like something else", () => {
  assert.equal(line("a\u00a0b\u200b\u3164"), "a\\u{a0}b\\u{200b}\\u{3164}");
  assert.deepEqual(["\u00e9", "e\u0301", "\u212b"].map(line), ["é", "e\\u{301}", "\\u{212b}"]);
  assert.deepEqual(["\\x0a", "C:\\new", "␣"].map(line), ["\\x5cx0a", "C:\\new", "\\u{2423}"]);
  assert.equal(line("Grüße, 日本語, हिन्दी 😀"), "Grüße, 日本語, हिन्दी 😀");
});

test("different bytes never give the same line, even after a browser has collapsed its spaces", () => {
  const pieces = [" ", "\n", "\t", "a", "\\", "x0a", "xff", "u{a0}", "␣", "\u00a0"].map(fromText);
  let all = [""];
  for (let length = 0; length < 4; length += 1) {
    all = ["", ...all.flatMap((start) => [...pieces, "\xff"].map((piece) => start + piece))];
  }
  const lines = all.map((it) =>
    readable(it as Bytes)
      .replace(/\s+/g, " ")
      .trim(),
  );
  assert.equal(new Set(lines).size, new Set(all).size);
});

test("a block keeps its lines and indentation, and marks the rest", () => {
  assert.equal(block("a:\n  b  c\n\nd"), "a:\n  b  c\n\nd");
  assert.equal(block("a \r\n\tb\u202e\n\n"), "a[␣][\\r]\n[→]b[\\u{202e}][↵][↵]");
});

test("long runs of white space take linear time", { timeout: 10_000 }, () => {
  assert.equal(marksOf(`${" ".repeat(500_000)}a${"\n".repeat(500_000)}b`, "block").size, 0);
});

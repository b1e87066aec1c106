import assert from "node:assert/strict";
import { test } from "node:test";
import {
  type Bytes,
  fieldText,
  fromText,
  fromUrl,
  hexDump,
  keyCommand,
  prefixEnd,
  readable,
  shellWord,
  toText,
  toUrl,
} from "../src/bytes";

const bytes = (text: string): Bytes => text as Bytes;

test("text becomes bytes and text again", () => {
  assert.equal(fromText("ü"), "\xc3\xbc");
  assert.equal(toText(fromText("Grüße 😀")), "Grüße 😀");
  assert.equal(toText(bytes("\xff")), undefined);
});

test("what cannot be seen is escaped", () => {
  assert.equal(readable(fromText("a\u202eb\n")), "a\\u{202e}b\\x0a");
  assert.equal(readable(bytes("a\xff\0")), "a\\xff\\x00");
  assert.equal(readable(fromText("<b>ü</b>")), "<b>ü</b>");
});

// Regression test: browsers normalize the text of a field to "\n", so an edit changed all line endings.
test("an edit keeps the ends of lines", () => {
  assert.deepEqual(fieldText("a\r\nb\r\n"), { text: "a\nb\n", lineEnd: "\r\n" });
  assert.deepEqual(fieldText("a\nb"), { text: "a\nb", lineEnd: "\n" });
  for (const mixed of ["a\r\nb\n", "a\rb"]) {
    assert.equal(fieldText(mixed), undefined);
  }
});

test("a prefix ends before the next one", () => {
  assert.equal(prefixEnd(bytes("/a/")), "/a0");
  assert.equal(prefixEnd(bytes("a\xff\xff")), "b");
  assert.equal(prefixEnd(bytes("\xff")), "\0");
  assert.equal(prefixEnd(bytes("")), "\0");
});

test("keys survive an address", () => {
  for (const key of ["/a/b", "100%", "\0\xff", "a b#?", fromText("ü")]) {
    assert.equal(fromUrl(toUrl(bytes(key))), key);
  }
  assert.equal(fromUrl("ü"), fromText("ü"), "as people type it");
});

test("keys are one word of a shell", () => {
  assert.equal(shellWord(bytes("/app/a.b-c")), "/app/a.b-c");
  assert.equal(shellWord(bytes("a'b $(c)")), "'a'\\''b $(c)'");
  assert.equal(shellWord(bytes("a'\n")), "$'a\\'\\x0a'");
  assert.equal(shellWord(bytes("a\\b\xff")), "$'a\\\\b\\xff'");
});

test("an offered command means its key", () => {
  assert.equal(keyCommand("get", bytes("a"), "--rev=3"), "quoratectl get a --rev=3");
  assert.equal(keyCommand("get", bytes("-a"), "--rev=3"), "quoratectl get --rev=3 -- -a");
  assert.equal(keyCommand("get", bytes("a\0b")), "");
});

test("binary values are shown with their offset", () => {
  const dump = hexDump(bytes("0123456789abcdef\0"));
  assert.equal(
    dump.split("\n")[0],
    `000000  30 31 32 33 34 35 36 37 38 39 61 62 63 64 65 66  0123456789abcdef`,
  );
  assert.ok(dump.split("\n")[1]?.endsWith("  ."));
});

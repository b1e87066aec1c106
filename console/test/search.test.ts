import assert from "node:assert/strict";
import { test } from "node:test";
import { readableText } from "../src/bytes";
import { itemMatcher } from "../src/dynamodb";
import { matcher, unescaped } from "../src/search";

test("a text is found as the page shows it", () => {
  for (const text of ["a\nb", " a  b ", "a\u2028", "e\u0301", "c:\\x64", "␣", "\u{e0001}"]) {
    assert.equal(unescaped(readableText(text)), text);
    assert.ok(matcher(readableText(text))(text) && matcher(text)(text), text);
  }
  assert.ok(matcher("APP*json")("/app/web.json") && !matcher("json*app")("/app/web.json"));
});

test("an item is found by anything in its attributes", () => {
  const item = {
    id: { S: "one" },
    address: { M: { city: { S: "Zürich" }, notes: { L: [{ S: 'say "hi"\n' }, { BOOL: true }] } } },
    ports: { NS: ["80", "443"] },
  };
  for (const text of [
    "zürich",
    "city",
    "443",
    "true",
    'say "hi"',
    String.raw`\"hi\"\n`,
    '"city": "Zürich"',
  ]) {
    assert.ok(itemMatcher(text)(item), text);
  }
  for (const text of ["address", "NS", "8080"]) {
    assert.ok(!itemMatcher(text)(item), text);
  }
});

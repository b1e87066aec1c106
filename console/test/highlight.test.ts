import assert from "node:assert/strict";
import { test } from "node:test";
import { type Syntax, syntaxOf, tokens } from "../src/highlight";

const marked = (text: string, syntax: Syntax = syntaxOf(text) as Syntax): string =>
  tokens(text, syntax)
    .map((token) => (token.kind ? `${token.kind}(${token.text})` : token.text))
    .join("");

test("tokens have kinds and keep all text", () => {
  assert.equal(
    marked('{"a\\"": "1", "b": [-2e3, null]}', "JSON"),
    '{name("a\\""): string("1"), name("b"): [literal(-2e3), literal(null)]}',
  );
  assert.equal(
    marked("# é\r\nport: 80\r\nurl: http://a:1/#b\r\n"),
    "comment(# é)\r\nname(port): literal(80)\r\nname(url): http://a:1/#b\r\n",
  );
  assert.equal(marked("[db]\nsize=5\n"), "name([db])\nname(size)=literal(5)\n");
  assert.equal(marked('<a b="c">d</a>'), 'name(<a) b=string("c")name(>)dname(</a)name(>)');
});

test("prose, addresses and base64 have no syntax", () => {
  for (const text of ["", "hello world", "10.0.0.1:80", "http://a", "YQ==", "YWI="]) {
    assert.equal(syntaxOf(text), undefined, text);
  }
});

/** Splits text into tokens for syntax highlighting. The tokens are only ever shown as text. */

export type Syntax = "JSON" | "YAML" | "XML" | "properties";

export interface Token {
  text: string;
  /** Undefined for text without a colour. */
  kind: string | undefined;
}

/** Longer lines are not highlighted, which bounds the backtracking of the patterns. */
const LINE_MAX = 2000;

const STRING = String.raw`"(?:[^"\\]|\\.)*"`;
const NUMBER = String.raw`-?\d+(?:\.\d+)?(?:[eE][+-]?\d+)?`;
const SETTING = String.raw`(?<literal>(?<=[:=-] ?)(?:${NUMBER}|true|false|null)(?=\s*$))`;

/** For each syntax, a pattern for the tokens of a line. The name of a group is the kind of its token. */
const PATTERNS: Record<Syntax, RegExp> = {
  JSON: new RegExp(`(?<name>${STRING}(?=:))|(?<string>${STRING})|(?<literal>${NUMBER}|true|false|null)`, "g"),
  YAML: new RegExp(
    String.raw`(?<comment>(?<=^|\s)#.*)|(?<name>(?:${STRING}|[\w/][\w./ -]*)(?=:(?:\s|$)))|(?<string>${STRING}|(?<=\s)'[^']*')|${SETTING}`,
    "g",
  ),
  XML: /(?<comment><!--.*?-->)|(?<name><[/?]?[\w:.-]+|[/?]?>)|(?<string>(?<==)"[^"]*")/g,
  properties: new RegExp(
    String.raw`(?<comment>^\s*[#;].*)|(?<name>^\s*[\w.-]+(?=\s*=)|^\[.+\])|(?<string>${STRING})|${SETTING}`,
    "g",
  ),
};

/** Guesses the syntax of a text other than JSON from its first significant line. */
export function syntaxOf(text: string): Syntax | undefined {
  const lines = text.slice(0, LINE_MAX).split("\n");
  const first = lines.find((line) => !/^\s*([#;]|$)/.test(line))?.trimEnd() ?? "";
  if (/^\s*<[?!a-z]/i.test(first)) {
    return "XML";
  }
  if (/^(---$|(- )?[\w./-]+:( |$))/.test(first)) {
    return "YAML";
  }
  return /^(\[[\w. -]+\]$|[\w.-]+ ?=[^=])/.test(first) ? "properties" : undefined;
}

/** The tokens of `text`. Their texts add up to `text`. */
export function tokens(text: string, syntax: Syntax): Token[] {
  const found: Token[] = [];
  let plain = "";
  for (const line of text.split(/(?<=\n)/)) {
    let end = 0;
    for (const match of line.length > LINE_MAX ? [] : line.matchAll(PATTERNS[syntax])) {
      const kind = Object.entries(match.groups ?? {}).find(([, part]) => part !== undefined)?.[0];
      found.push({ text: plain + line.slice(end, match.index), kind: undefined }, { text: match[0], kind });
      [plain, end] = ["", match.index + match[0].length];
    }
    plain += line.slice(end);
  }
  return [...found, { text: plain, kind: undefined }].filter((token) => token.text !== "");
}

/** Finds the characters that a reader cannot see or tell apart, so that different texts never look the same. */

export interface Mark {
  /** The character that is marked. */
  character: string;
  /** What is shown for it. */
  sign: string;
}

/** A `line` is a name or a cell, which may wrap anywhere. A `block` keeps its lines and its indentation. */
export type Layout = "line" | "block";

const SPACE_SIGN = "␣";

/** The signs of white space in a block. */
const BLOCK_SIGNS: Record<string, string> = { " ": SPACE_SIGN, "\t": "→", "\r": "\\r", "\n": "↵" };

/** Characters that are invisible, look like a space, or change the direction of the text after them. */
const HIDDEN = String.raw`(?![ \n])[\p{C}\p{Z}\p{Default_Ignorable_Code_Point}\u2800]`;

/** A line has no colours to tell a sign from the same characters in the text, so those are marked, too. */
const PATTERNS: Record<Layout, RegExp> = {
  line: new RegExp(String.raw`${HIDDEN}|\n|^ +| {2,}| $|${SPACE_SIGN}|\\(?=x[0-9a-f]{2}|u\{)`, "gu"),
  block: new RegExp(String.raw`${HIDDEN}|(?<! ) +(?=[\t\r\n]|$)|(?<!\n)\n+$`, "gu"),
};

/** A letter with its accents, or a Korean syllable in parts. */
const CLUSTER = /[^\p{M}\u1160-\u11ff]?[\p{M}\u1160-\u11ff]+|[^\0-\x7f]/gu;

function escaped(character: string): string {
  const code = character.codePointAt(0) ?? 0;
  return code < 0x80 ? `\\x${code.toString(16).padStart(2, "0")}` : `\\u{${code.toString(16)}}`;
}

/** The marks of `text`, by the index of their characters. */
export function marksOf(text: string, layout: Layout): Map<number, Mark> {
  const marks = new Map<number, Mark>();
  const signs = layout === "block" ? BLOCK_SIGNS : { " ": SPACE_SIGN };
  const add = (index: number, part: string, isMarked: (character: string) => boolean) => {
    let at = index;
    for (const character of part) {
      if (isMarked(character)) {
        marks.set(at, { character, sign: signs[character] ?? escaped(character) });
      }
      at += character.length;
    }
  };
  for (const match of text.matchAll(PATTERNS[layout])) {
    add(match.index, match[0], () => true);
  }
  // Unicode has two spellings of "é". The composed one is shown as it is.
  for (const match of text === text.normalize() ? [] : text.matchAll(CLUSTER)) {
    if (match[0] !== match[0].normalize()) {
      add(match.index, match[0], (character) => character > "\x7f");
    }
  }
  return marks;
}

/** `text` as plain parts and marks. `text` begins at `offset` of the text that `marks` were found in. */
export function split(text: string, marks: Map<number, Mark>, offset = 0): (string | Mark)[] {
  const parts: (string | Mark)[] = [];
  let plainAt = 0;
  for (let at = 0; at < text.length && marks.size > 0; at += 1) {
    const mark = marks.get(offset + at);
    if (mark) {
      parts.push(text.slice(plainAt, at), mark);
      plainAt = at + mark.character.length;
    }
  }
  return [...parts, text.slice(plainAt)].filter((part) => part !== "");
}

/** The parts of bytes that are not UTF-8. Each character of `bytes` is one byte. */
export function splitBinary(bytes: string): (string | Mark)[] {
  const marks = marksOf(bytes.replace(/[\x80-\xff]/g, "?"), "line");
  for (const { index, 0: character } of bytes.matchAll(/[\x80-\xff]/g)) {
    marks.set(index, { character, sign: `\\x${character.charCodeAt(0).toString(16)}` });
  }
  return split(bytes, marks);
}

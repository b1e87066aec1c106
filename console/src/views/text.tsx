/** Users' text, with marks for what could not be seen otherwise. Where only a string fits, use `readable`. */
import { type Bytes, fromText, lineParts, nameParts } from "../bytes";
import type { Token } from "../highlight";
import { type Mark, marksOf, split } from "../marks";

/** White space in a block stays itself, so that it can be copied. The style sheet draws its sign. */
function marked(parts: (string | Mark)[], isBlock: boolean) {
  return parts.map((part, at) => {
    if (typeof part === "string") {
      return part;
    }
    return isBlock && /[ \t\r\n]/.test(part.character) ? (
      <span key={at} class={/[ \t]/.test(part.character) ? "blank" : "blank end"} data-sign={part.sign}>
        {part.character}
      </span>
    ) : (
      <span key={at} class={part.sign === "→" ? "mark tab" : "mark"}>
        {part.sign}
      </span>
    );
  });
}

const line = (parts: (string | Mark)[]) =>
  parts.length === 0 ? <span class="mark nothing">empty</span> : marked(parts, false);

/** A name or a short value on one line, from its `bytes` or its `text`. */
export function Text(props: { bytes: Bytes } | { text: string }) {
  const bytes = "bytes" in props ? props.bytes : fromText(props.text);
  return line(lineParts(bytes));
}

/** Like `Text`, for a name that may have megabytes. */
export const Name = ({ bytes }: { bytes: Bytes }) => line(nameParts(bytes));

/** A line of a difference. All marks are text here, so that a copy of the difference shows them, too. */
export const MarkedLine = ({ text }: { text: string }) => marked(split(text, marksOf(text, "block")), false);

/** Text that keeps its lines and indentation. `tokens` add up to `text`, and colour it. */
export function Lines({
  text,
  tokens = [{ text, kind: undefined }],
}: {
  text: string;
  tokens?: Token[] | undefined;
}) {
  const marks = marksOf(text, "block");
  let offset = 0;
  const content = tokens.map((token, at) => {
    const parts = marked(split(token.text, marks, offset), true);
    offset += token.text.length;
    return token.kind ? (
      <span key={at} class={`token ${token.kind}`}>
        {parts}
      </span>
    ) : (
      parts
    );
  });
  return <span class="lines">{content}</span>;
}

/** The value of a key, and the difference between two values. */
import type { ComponentChildren } from "preact";
import { useMemo } from "preact/hooks";
import type { Bytes } from "../bytes";
import * as format from "../format";
import { tokens } from "../highlight";
import { difference, SHOWN_MAX, shown } from "../values";

interface ScrolledProps {
  label: string;
  isDifference?: boolean;
  children: ComponentChildren;
}

/** Text in a box that can be scrolled, also by the keyboard. */
function Scrolled({ label, isDifference = false, children }: ScrolledProps) {
  return (
    // biome-ignore lint/a11y/noNoninteractiveTabindex: the keyboard scrolls only what has the focus
    <section class={isDifference ? "text difference" : "text"} tabIndex={0} aria-label={label}>
      <pre>{children}</pre>
    </section>
  );
}

/** `length` is the length of the whole value, if `value` is only its beginning. */
export function Value({ value, length = value.length }: { value: Bytes; length?: number }) {
  const { content, kind, isCut } = useMemo(() => {
    const { text, format: kind, syntax, isCut } = shown(value);
    const content =
      syntax &&
      tokens(text, syntax).map((it, at) =>
        it.kind ? (
          <span key={at} class={`token ${it.kind}`}>
            {it.text}
          </span>
        ) : (
          it.text
        ),
      );
    return { content: content ?? text, kind, isCut };
  }, [value]);
  const part = `only the first ${format.bytes(kind === "binary" ? SHOWN_MAX / 4 : SHOWN_MAX)}`;
  const notes = [kind !== "text" && kind, (isCut || value.length < length) && part].filter(Boolean);
  return (
    <div class="value">
      <Scrolled label="Value">{value === "" ? <span class="faint">empty</span> : content}</Scrolled>
      {notes.length > 0 && <p class="format">{notes.join(", ")}</p>}
    </div>
  );
}

/** Two values as one text, in which removed and added lines are marked by a sign and a colour. */
export function Difference({ before, after }: { before: Bytes; after: Bytes }) {
  const changes = useMemo(() => difference(before, after), [before, after]);
  const isCut = useMemo(() => shown(before).isCut || shown(after).isCut, [before, after]);
  if (changes === undefined) {
    return <p class="faint">The two versions differ too much to be compared.</p>;
  }
  const lines = changes.flatMap(({ value, added, removed }) => {
    const sign = added ? "+" : removed ? "−" : " ";
    return value
      .replace(/\n$/, "")
      .split("\n")
      .map((text) => ({ sign, text }));
  });
  return (
    <Scrolled label="What changed" isDifference>
      {before === after && <span class="faint">The value is the same.{"\n"}</span>}
      {isCut && <span class="faint">Only the beginnings of these long values are compared.{"\n"}</span>}
      {lines.map(({ sign, text }, index) => (
        <span key={index} class={sign === "+" ? "added" : sign === " " ? "" : "removed"}>
          {`${sign} ${text}\n`}
        </span>
      ))}
    </Scrolled>
  );
}

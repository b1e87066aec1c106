/** The value of a key, and the difference between two values. Each can be shown as raw text and as bytes. */
import type { ComponentChildren } from "preact";
import { useMemo, useState } from "preact/hooks";
import type { Bytes } from "../bytes";
import * as format from "../format";
import { tokens } from "../highlight";
import { commonViews, difference, SHOWN_MAX, shown, type View } from "../values";
import { Lines, MarkedLine } from "./text";

const LINE_CLASSES = { "+": "added", "−": "removed", " ": undefined, "…": "faint" };

interface BoxProps {
  label: string;
  class?: string;
  footer: ComponentChildren;
  children: ComponentChildren;
}

/** Text in a box that can be scrolled, also by the keyboard. */
function Box({ label, class: kind = "", footer, children }: BoxProps) {
  return (
    <div class="value">
      {/* biome-ignore lint/a11y/noNoninteractiveTabindex: the keyboard scrolls only what has the focus */}
      <section class={`text ${kind}`} tabIndex={0} aria-label={label}>
        <pre>{children}</pre>
      </section>
      <p class="format repeats">{footer}</p>
    </div>
  );
}

/** The view that the user has chosen among `views`, and the buttons to choose one. */
function useView(views: [View, ...View[]]) {
  const [chosen, choose] = useState<View | undefined>(undefined);
  const view = chosen && views.includes(chosen) ? chosen : views[0];
  const buttons = views.map((it) => (
    <button key={it} type="button" aria-pressed={it === view} onClick={() => choose(it)}>
      {it}
    </button>
  ));
  return { view, buttons };
}

/** `length` is the length of the whole value, if `value` is only its beginning. */
export function Value({ value, length = value.length }: { value: Bytes; length?: number }) {
  const found = useMemo(() => shown(value), [value]);
  const { view, buttons } = useView(found.views);
  const [lengthMax, setLengthMax] = useState(SHOWN_MAX);
  const { content, isCut } = useMemo(() => {
    const whole = found.text(view, lengthMax);
    const text = whole.slice(0, lengthMax);
    const syntax = found.syntax(view);
    const content = view === "Hex" ? text : <Lines text={text} tokens={syntax && tokens(text, syntax)} />;
    return { content, isCut: text.length < whole.length };
  }, [found, view, lengthMax]);
  const notes = [
    found.format !== "text" && found.format,
    isCut && "only the beginning",
    !isCut &&
      value.length < length &&
      `only the first ${format.bytes(value.length)} of ${format.bytes(length)}`,
  ];
  const footer = (
    <>
      <span>{notes.filter(Boolean).join(", ")}</span>
      {isCut && (
        <button type="button" onClick={() => setLengthMax(4 * lengthMax)}>
          Show more
        </button>
      )}
      {value !== "" && buttons}
    </>
  );
  return (
    <Box label="Value" class={view === "Hex" ? "hex" : ""} footer={footer}>
      {value === "" ? <span class="mark nothing">empty</span> : content}
    </Box>
  );
}

/** Two values as one text, in which removed and added lines are marked by a sign and a colour. */
export function Difference({ before, after }: { before: Bytes; after: Bytes }) {
  const { view, buttons } = useView(useMemo(() => commonViews(before, after), [before, after]));
  const content = useMemo(
    () =>
      difference(before, after, view).map(({ sign, text }, index) => (
        <span key={index} class={LINE_CLASSES[sign]}>
          {sign} {view === "Hex" ? text : <MarkedLine text={text} />}
          {"\n"}
        </span>
      )),
    [before, after, view],
  );
  return (
    <Box label="What changed" class={view === "Hex" ? "difference hex" : "difference"} footer={buttons}>
      {content}
    </Box>
  );
}

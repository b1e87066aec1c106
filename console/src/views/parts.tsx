/** Small parts that several views share. */
import { useSignal } from "@preact/signals";
import type { ComponentChildren } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import { count } from "../format";

/** A longer command, which has a very long name in it, is not shown. */
const COMMAND_LENGTH_MAX = 4096;

/** A command for a terminal, with a button that copies it where browsers allow that. */
export function Command({ text }: { text: string }) {
  const [label, setLabel] = useState("Copy");
  const copy = async () => {
    const written = navigator.clipboard.writeText(text);
    setLabel(await written.then(() => "Copied").catch(() => "Not copied"));
    setTimeout(() => setLabel("Copy"), 1500);
  };
  if (text === "" || text.length > COMMAND_LENGTH_MAX) {
    return null;
  }
  return (
    <span class="command">
      <code>
        {text.split(/(?<= )/).map((word, at) => (
          <span key={at}>{word}</span>
        ))}
      </code>
      {navigator.clipboard && (
        <button type="button" class="quiet" onClick={copy} aria-label={`Copy the command ${text}`}>
          {label}
        </button>
      )}
    </span>
  );
}

interface SectionProps {
  id: string;
  title: string;
  /** The terminal command that shows the same data. */
  command?: string;
  side?: ComponentChildren;
  children: ComponentChildren;
}

export function Section({ id, title, command, side, children }: SectionProps) {
  return (
    <section class="panel" id={id} aria-labelledby={`${id}-title`}>
      <header>
        <h2 id={`${id}-title`}>{title}</h2>
        {side}
      </header>
      {children}
      {command && (
        <p class="same">
          <Command text={command} />
        </p>
      )}
    </section>
  );
}

export function PageHeader({ title, children }: { title: string; children?: ComponentChildren }) {
  return (
    <header class="title">
      <h1>{title}</h1>
      {children}
    </header>
  );
}

/** Pairs of a name and a text. `class` selects the layout. */
export function Facts({ facts, class: layout = "" }: { facts: [string, string][]; class?: string }) {
  return (
    <dl class={`facts ${layout}`}>
      {facts.map(([name, text]) => (
        <div key={name}>
          <dt>{name}</dt>
          <dd>{text}</dd>
        </div>
      ))}
    </dl>
  );
}

/** The first `length` rows of a list, and a button for all of them. */
export function useShort<T>(all: T[], length: number) {
  const isLong = useSignal(false);
  const more = all.length - length;
  const button = more > 0 && (
    <button type="button" onClick={() => (isLong.value = !isLong.value)}>
      {isLong.value ? "Show fewer" : `Show ${count(more)} more`}
    </button>
  );
  return { shown: isLong.value ? all : all.slice(0, length), button };
}

interface DetailProps {
  /** What is selected. On a narrow screen the panel is below the list, so it scrolls into view when this changes. */
  of: string | undefined;
  /** Shown in place of missing children. */
  hint?: string;
  children: ComponentChildren;
}

/** The panel with the selected entry of a list. */
export function Detail({ of, hint, children }: DetailProps) {
  const panel = useRef<HTMLDivElement>(null);
  useEffect(() => {
    if (of !== undefined && matchMedia("(max-width: 1099px)").matches) {
      panel.current?.scrollIntoView();
    }
  }, [of]);
  return (
    <div class="panel detail" ref={panel}>
      {children || <p class="empty">{hint}</p>}
    </div>
  );
}

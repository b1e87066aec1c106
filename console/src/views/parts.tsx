/** Small parts that several views share. */
import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import type { Series } from "../cluster";

/** A command for a terminal, with a button that copies it where browsers allow that. */
export function Command({ text }: { text: string }) {
  const [isCopied, setCopied] = useState(false);
  const copy = async () => {
    await navigator.clipboard.writeText(text);
    setCopied(true);
    setTimeout(() => setCopied(false), 1500);
  };
  return (
    <span class="command">
      <code>{text}</code>
      {navigator.clipboard && (
        <button type="button" class="quiet" onClick={copy} aria-label={`Copy the command ${text}`}>
          {isCopied ? "Copied" : "Copy"}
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
    <section id={id} aria-labelledby={`${id}-title`}>
      <header>
        <h2 id={`${id}-title`}>{title}</h2>
        {side}
      </header>
      {children}
      {command && (
        <p class="same">
          The same in a terminal: <Command text={command} />
        </p>
      )}
    </section>
  );
}

const WIDTH = 300;

/** The SVG path of a line, which is interrupted at gaps. */
export function linePath(series: Series, height: number, length: number, max: number): string {
  const step = WIDTH / (length - 1);
  const begin = length - series.length;
  let isDrawn = false;
  return series
    .map((value, index) => {
      if (value === undefined) {
        isDrawn = false;
        return "";
      }
      const point = `${((begin + index) * step).toFixed(1)} ${(height - 2 - (value / max) * (height - 4)).toFixed(1)}`;
      const command = isDrawn ? "L" : "M";
      isDrawn = true;
      return command + point;
    })
    .join("");
}

interface ChartProps {
  title: string;
  series: Series;
  format: (value: number) => string;
  height?: number;
  isSmall?: boolean;
}

/** The minimum number of samples on the time axis: one minute. */
const LENGTH_MIN = 30;

/** Up to five minutes of one metric. */
export function Chart({ title, series, format, height = 56, isSmall = false }: ChartProps) {
  const known = series.filter((value) => value !== undefined);
  const [now, max] = [series.at(-1), Math.max(0, ...known)];
  const text = now === undefined ? "no data" : format(now);
  const label = `${title}: now ${text}, at most ${format(max)} in the last five minutes`;
  return (
    <figure class={isSmall ? "chart small" : "chart"}>
      {!isSmall && (
        <figcaption>
          <span>{title}</span>
          <strong>{text}</strong>
        </figcaption>
      )}
      <svg viewBox={`0 0 ${WIDTH} ${height}`} preserveAspectRatio="none" role="img" aria-label={label}>
        <path class="ground" d={`M0 ${height - 2}H${WIDTH}`} />
        <path class="line" d={linePath(series, height, Math.max(LENGTH_MIN, series.length), max || 1)} />
      </svg>
      {!isSmall && <p class="faint">at most {format(max)}</p>}
    </figure>
  );
}

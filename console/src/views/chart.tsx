/** A chart of up to an hour. The pointer shows the value at any time. */
import { useState } from "preact/hooks";
import { duration } from "../format";
import { type Series, STEP_SECONDS } from "../timeline";

const [WIDTH, HEIGHT] = [300, 100];

/** The lengths of the time axis, in seconds. A chart has the shortest one that fits its data. */
const SPANS = [120, 300, 900, 1800, 3600];

/** The points of the line, in runs without gaps. The last value is at the right edge. */
function runs(series: Series, steps: number, max: number): string[][] {
  const found: string[][] = [[]];
  series.forEach((value, index) => {
    if (value === undefined) {
      found.push([]);
    } else {
      const x = WIDTH * (1 - (series.length - 1 - index) / steps);
      found.at(-1)?.push(`${x.toFixed(1)} ${(HEIGHT - 1 - (value / max) * (HEIGHT - 8)).toFixed(1)}`);
    }
  });
  return found.filter((run) => run.length > 0);
}

const area = (run: string[]): string => `M${run[0]?.split(" ")[0]} ${HEIGHT}L${run.join("L")}V${HEIGHT}Z`;

interface ChartProps {
  title: string;
  series: Series;
  format: (value: number) => string;
  /** The class that gives the chart the colour of an API. */
  tone?: string;
}

export function Chart({ title, series, format, tone = "" }: ChartProps) {
  const [pointedAge, setPointedAge] = useState<number | undefined>(undefined);
  const seconds = SPANS.find((span) => span >= series.length * STEP_SECONDS) ?? 3600;
  const steps = seconds / STEP_SECONDS;
  const max = Math.max(0, ...series.filter((value) => value !== undefined));
  const value = series[series.length - 1 - (pointedAge ?? 0)];
  const text = value === undefined ? "–" : format(value);
  const lines = runs(series, steps, max || 1);
  const point = (event: PointerEvent) => {
    const { right, width } = (event.currentTarget as Element).getBoundingClientRect();
    setPointedAge(Math.max(0, Math.round(((right - event.clientX) / width) * steps)));
  };
  return (
    <figure class={`chart ${tone}`}>
      <figcaption>
        <span>{title}</span>
        <strong>{text}</strong>
      </figcaption>
      <svg
        viewBox={`0 0 ${WIDTH} ${HEIGHT}`}
        preserveAspectRatio="none"
        role="img"
        aria-label={`${title}: at most ${format(max)} in the last ${duration(seconds)}`}
        onPointerMove={point}
        onPointerLeave={() => setPointedAge(undefined)}
      >
        <path class="area" d={lines.map(area).join("")} />
        <path class="line" d={lines.map((run) => `M${run.join("L")}h0`).join("")} />
        {pointedAge !== undefined && (
          <path class="pointer" d={`M${WIDTH * (1 - pointedAge / steps)} 0V${HEIGHT}`} />
        )}
      </svg>
      <p class="axis">
        <span>{pointedAge ? `${duration(pointedAge * STEP_SECONDS)} ago` : `last ${duration(seconds)}`}</span>
        <span>peak {format(max)}</span>
      </p>
    </figure>
  );
}

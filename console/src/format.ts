/** Formats numbers and times for display. */

const UNITS = ["B", "KiB", "MiB", "GiB", "TiB"];

export function bytes(count: number): string {
  let unit = 0;
  let value = count;
  while (value >= 1024 && unit < UNITS.length - 1) {
    value /= 1024;
    unit += 1;
  }
  return `${unit === 0 || value >= 100 ? Math.round(value) : value.toFixed(1)} ${UNITS[unit]}`;
}

export function count(value: number): string {
  return Math.round(value).toLocaleString("en-US");
}

/** A rate or a time: with decimals only below ten. */
export function short(value: number): string {
  if (value >= 10 || value === 0) {
    return count(value);
  }
  return value < 0.1 ? value.toFixed(2) : value.toFixed(1);
}

export const perSecond = (value: number): string => `${short(value)}/s`;

/** A number in few characters, such as "1.2M". */
export const compact = new Intl.NumberFormat("en-US", { notation: "compact" }).format;

export function milliseconds(value: number): string {
  return value < 0.05 ? "< 0.1 ms" : `${short(value)} ms`;
}

export function duration(seconds: number): string {
  const units: [number, string][] = [
    [86_400, "days"],
    [3600, "h"],
    [60, "min"],
  ];
  for (const [length, name] of units) {
    if (seconds >= 2 * length) {
      return `${Math.floor(seconds / length)} ${name}`;
    }
  }
  return `${Math.max(0, Math.floor(seconds))} s`;
}

const ZONE = new Intl.DateTimeFormat("en-US", { timeZoneName: "short" });

/** A time in the viewer's zone, such as "2026-03-01 14:05:09 GMT+1". */
export function time(unixMs: number): string {
  const date = new Date(unixMs);
  const local = new Date(unixMs - date.getTimezoneOffset() * 60_000).toISOString();
  const zone = ZONE.formatToParts(date).find((part) => part.type === "timeZoneName")?.value;
  return `${local.slice(0, 10)} ${local.slice(11, 19)} ${zone}`;
}

/** The time of day in the viewer's zone, such as "14:05:09". */
export const timeOfDay = (unixMs: number): string => time(unixMs).slice(11, 19);

export function plural(number: number, noun: string): string {
  return `${count(number)} ${noun}${number === 1 ? "" : "s"}`;
}

/** A message as a sentence. Those of the server begin in lower case and have no full stop. */
export const sentence = (text: string): string =>
  text.charAt(0).toUpperCase() + text.slice(1) + (text.endsWith(".") ? "" : ".");

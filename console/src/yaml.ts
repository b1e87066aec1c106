/** Writes decoded data as YAML, in the layout of kubectl. */

export type Data = string | bigint | boolean | null | Data[] | Map<string, Data>;

/** Text that YAML reads as the same string without quotes. */
const PLAIN = /^(?!(true|false|null|yes|no|on|off|y|n)$)[a-z_/][\w./@+=-]*(?:[ :][\w./@+=-]+)*$/i;

const quoted = (text: string): string => (PLAIN.test(text) ? text : JSON.stringify(text));

const isBlock = (data: Data): boolean =>
  data instanceof Map ? data.size > 0 : Array.isArray(data) && data.length > 0;

const indented = (line: string): string => `  ${line}`;

/** The lines of `data`. A text with several lines is a literal block, if that preserves it. */
function linesOf(data: Data): string[] {
  if (typeof data === "string") {
    const isLiteral = /^\S.*\n/.test(data) && !/\n\n$|(?![\t\n])\p{Cc}/u.test(data);
    const sign = data.endsWith("\n") ? "|" : "|-";
    return isLiteral ? [sign, ...data.replace(/\n$/, "").split("\n")] : [quoted(data)];
  }
  if (typeof data !== "object" || data === null) {
    return [String(data)];
  }
  if (!isBlock(data)) {
    return [Array.isArray(data) ? "[]" : "{}"];
  }
  if (Array.isArray(data)) {
    return data.flatMap((item) => linesOf(item).map((line, at) => (at === 0 ? `- ${line}` : indented(line))));
  }
  return [...data].flatMap(([name, value]) => {
    const lines = linesOf(value);
    if (isBlock(value)) {
      return [`${quoted(name)}:`].concat(Array.isArray(value) ? lines : lines.map(indented));
    }
    return lines.map((line, at) => (at === 0 ? `${quoted(name)}: ${line}` : indented(line)));
  });
}

export const toYaml = (data: Data): string => linesOf(data).join("\n");

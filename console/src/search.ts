/** The search in what the page filters itself. It follows the member's search for names, in `search.rs`. */

/** The text that `readable` shows as `shown`. */
export const unescaped = (shown: string): string =>
  shown.replace(/␣|\\x([0-7][0-9a-f])|\\u\{((?:10|[0-9a-f])?[0-9a-f]{1,4})\}/g, (_, byte, code) =>
    byte || code ? String.fromCodePoint(parseInt(byte ?? code, 16)) : " ",
  );

function hasParts(text: string, parts: string[]): boolean {
  let at = 0;
  return parts.every((part) => {
    const found = text.indexOf(part, at);
    at = found + part.length;
    return found >= 0;
  });
}

/** Tests whether a text contains `search`, as it is or as the page shows it, in any case. `*` stands for anything. */
export function matcher(search: string): (text: string) => boolean {
  const patterns = [search.split("*"), search.split(/[*…]/).map(unescaped)];
  const lowered = patterns.map((parts) => parts.map((part) => part.toLowerCase()));
  return (text) => lowered.some((parts) => hasParts(text.toLowerCase(), parts));
}

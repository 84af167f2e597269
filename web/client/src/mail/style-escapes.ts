/** CSS escapes, which can disguise `url(` and `@import` but also spell font names and selectors. */

const ESCAPE = /\\(?:([\da-fA-F]{1,6})(?:\r\n|[ \t\r\n\f])?|\r\n|[\r\n\f]|(.)|$)/gsu;

/**
 * Rewrites a style so that no escape stands for an ASCII letter or a hyphen, of which the names of functions and rules
 * consist. Every other escape gets its full length, so that it cannot combine with what follows.
 */
export function normalizeEscapes(style: string): string {
  const normalized = style.replace(ESCAPE, (_, digits?: string, character?: string) => {
    const code = digits ? Number.parseInt(digits, 16) : character?.codePointAt(0);
    if (code === undefined) return "";
    const isPlain = code < 128 && /[a-z-]/i.test(String.fromCharCode(code));
    return isPlain ? String.fromCharCode(code) : `\\${code.toString(16).padStart(6, "0")} `;
  });
  // Decoded letters must not spell an end tag.
  return normalized.replaceAll("</", "<\\00002f ");
}

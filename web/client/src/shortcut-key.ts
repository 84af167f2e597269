/** The key of a shortcut, in any keyboard layout. */

type KeyPress = Pick<KeyboardEvent, "key" | "code" | "shiftKey">;

/** Latin layouts go by the character, since they move letters around. Others go by the key's place on a US keyboard. */
export function shortcutKey({ key, code, shiftKey }: KeyPress): string {
  // Cyrillic layouts have no `#`.
  if (key === "№") return "#";
  const letter = /^Key(.)$/.exec(code)?.[1];
  if (!letter || /[ -~\p{sc=Latin}]/u.test(key)) return key;
  if (shiftKey) return letter;
  return /[\p{L}\p{M}]/u.test(key) ? letter.toLowerCase() : key;
}

/** True if a modifier makes the key a command of the browser or the system, and does not just select a character. */
export function isModified(event: KeyboardEvent): boolean {
  if (event.metaKey) return true;
  if (event.getModifierState("AltGraph")) return !/^[#!*/?\]]$/.test(event.key);
  // macOS reports its Option key as Alt.
  return event.altKey ? !(event.key === "#" && event.code === "Digit3" && !event.shiftKey) : event.ctrlKey;
}

/** Command-line equivalents of actions, quoted for a POSIX shell. */

/** Nested arrays are flattened; `false`, `null` and `undefined` are dropped. */
export type Argument = string | number | false | null | undefined | readonly Argument[];

/** A terminal would act on these characters, or hide them, when the command is pasted. */
const UNPRINTABLE = /[\p{Cc}\p{Cf}\u2028\u2029]/gu;

/** An option with its value; only the option if the value is `true`; nothing if it is empty or `false`. */
export function option(name: string, value: string | number | boolean | null | undefined): string[] {
  if (value === true) return [name];
  if (!value && value !== 0) return [];
  return String(value).startsWith("-") ? [`${name}=${value}`] : [name, String(value)];
}

function escapeBytes(character: string): string {
  if (character === "\n") return "\\n";
  return Array.from(new TextEncoder().encode(character), (byte) => `\\${byte.toString(8).padStart(3, "0")}`).join("");
}

function quote(word: string): string {
  if (/^[\w@+:,./-][\w@%+=:,./-]*$/.test(word)) return word;
  if (word.search(UNPRINTABLE) < 0) return `'${word.replaceAll("'", "'\\''")}'`;
  // A quote is escaped by its code, so that it cannot end the word in a shell without $'…'.
  return `$'${word.replace(/['\\]/g, escapeBytes).replace(UNPRINTABLE, escapeBytes)}'`;
}

function words(argument: Argument): string[] {
  if (typeof argument === "string" || typeof argument === "number") return [String(argument)];
  return argument ? argument.flatMap(words) : [];
}

export function commandLine(command: readonly Argument[]): string {
  return ["mailrook", ...words(command).map(quote)].join(" ");
}

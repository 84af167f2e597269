/** Labels: keywords that the user has named (RFC 8621 §4.1.1). IMAP clients see them as keywords too. */
import type { EmailSummary } from "../jmap/types.ts";

/** Keywords with a meaning for programs: the registered ones, and those that mail clients set without a `$`. */
const RESERVED = /^(\$.*|junk|nonjunk|notjunk|junkrecorded|forwarded|redirected|old)$/;

const KEYWORD_LENGTH_MAX = 255;

/** True if a keyword may contain all of these characters. */
export const isKeywordText = (text: string) => !/[^!-~]|[(){\]%*"\\]/.test(text);

/** Keywords are ASCII and ignore case, so other bytes are written as `=` and two hex digits. Null for an invalid name. */
export function keywordOfLabel(name: string): string | null {
  const bytes = new TextEncoder().encode(name.trim().toLowerCase().normalize());
  const keyword = Array.from(bytes, (byte) => {
    const character = String.fromCharCode(byte);
    const isPlain = character !== "=" && isKeywordText(character);
    return isPlain ? character : `=${byte.toString(16).padStart(2, "0")}`;
  }).join("");
  // Sets of keywords are plain objects, in which `constructor` would always seem to be set.
  const isReserved = RESERVED.test(keyword) || keyword in {};
  return keyword && keyword.length <= KEYWORD_LENGTH_MAX && !isReserved ? keyword : null;
}

export function labelName(keyword: string): string {
  try {
    return decodeURIComponent(keyword.replaceAll("=", "%"));
  } catch {
    return keyword;
  }
}

/** Keywords of the labels that any of the emails has, sorted. */
export function labelsOf(emails: Pick<EmailSummary, "keywords">[]): string[] {
  const keywords = new Set(emails.flatMap((email) => Object.keys(email.keywords)));
  return [...keywords].filter((keyword) => !RESERVED.test(keyword)).sort();
}

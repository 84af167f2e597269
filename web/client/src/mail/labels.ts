/**
 * Labels: keywords that the user has named (RFC 8621 §4.1.1). IMAP clients see them as keywords too.
 *
 * A keyword is derived from its label's first name, and never changes. A definition gives it another name and a colour.
 */
import { signal } from "@preact/signals";
import type { EmailSummary, Id } from "../jmap/types.ts";

/** A `Label` object; see docs/reference/jmap.md. */
export interface LabelDefinition {
  /** Missing until the server has stored it. */
  id?: Id;
  keyword: string;
  name: string;
  color: string;
}

/** The user's definitions, which apply in shared accounts too. */
export const definitions = signal<LabelDefinition[]>([]);

/** Name of their copy in the vault, from which the first rows are drawn. */
export const definitionsKey = (accountId: Id) => `mailrook.labels.${accountId}`;

export const definitionOf = (keyword: string) => definitions.value.find((label) => label.keyword === keyword);

const folded = (name: string) => name.trim().toLowerCase().normalize();

export const isSameName = (one: string, other: string) => folded(one) === folded(other);

/** Keywords with a meaning for programs: the registered ones, and those that mail clients set without a `$`. */
const RESERVED = /^(\$.*|junk|nonjunk|notjunk|junkrecorded|forwarded|redirected|old)$/;

const KEYWORD_LENGTH_MAX = 255;

/** True if a keyword may contain all of these characters. */
export const isKeywordText = (text: string) => !/[^!-~]|[(){\]%*"\\]/.test(text);

/**
 * Keywords are ASCII and ignore case, so other bytes are written as `=` and two hex digits. So is the first letter of a
 * reserved word such as "old". Null for an invalid name.
 */
export function encodeKeyword(name: string): string | null {
  const text = folded(name);
  // Sets of keywords are plain objects, in which `constructor` would always seem to be set.
  const isReserved = RESERVED.test(text) || text in {};
  const keyword = Array.from(new TextEncoder().encode(text), (byte, index) => {
    const character = String.fromCharCode(byte);
    const isPlain = character !== "=" && isKeywordText(character) && !(isReserved && index === 0);
    return isPlain ? character : `=${byte.toString(16).padStart(2, "0")}`;
  }).join("");
  return keyword && keyword.length <= KEYWORD_LENGTH_MAX && !text.startsWith("$") ? keyword : null;
}

/** The keyword that a name stands for, in any case. */
export function keywordOfLabel(name: string): string | null {
  return definitions.value.find((label) => isSameName(label.name, name))?.keyword ?? encodeKeyword(name);
}

export function labelName(keyword: string): string {
  try {
    return definitionOf(keyword)?.name ?? decodeURIComponent(keyword.replaceAll("=", "%"));
  } catch {
    return keyword;
  }
}

/** Keywords of the labels that any of the emails has, sorted. */
export function labelsOf(emails: Pick<EmailSummary, "keywords">[]): string[] {
  const keywords = new Set(emails.flatMap((email) => Object.keys(email.keywords)));
  return [...keywords].filter((keyword) => !RESERVED.test(keyword)).sort();
}

/**
 * Labels: keywords that the user has named (RFC 8621 §4.1.1). IMAP clients see them as keywords too.
 *
 * A keyword is derived from its label's first name, and never changes. A definition gives it another name and a colour.
 */
import { signal } from "@preact/signals";
import type { EmailSummary, Id } from "../jmap/types.ts";
import { t } from "../texts/index.ts";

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

/** Thunderbird's built-in tags. */
const TAG = /^\$label[1-5]$/;

const BASE64 = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+,";

/** Latin, Greek and Cyrillic letters. With more scripts, there would be several readings of a keyword. */
const TAG_LETTER = /[À-žΆ-ώЁ-џ]/;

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

/**
 * Decodes a run of modified UTF-7 (RFC 9051 §A.1) that has lost its case, as in Thunderbird's keywords, by trying both
 * cases of each digit. Null if no spelling gives a word. `text` is decoded already, and `count` more `bits` follow it.
 */
function guessLetters(digits: string, text = "", bits = 0, count = 0): string | null {
  if (count >= 16) {
    const letter = String.fromCharCode(bits >> (count - 16));
    const isLikely = TAG_LETTER.test(letter) && (!text || letter === letter.toLowerCase());
    return isLikely ? guessLetters(digits, text + letter, bits % 2 ** (count - 16), count - 16) : null;
  }
  const digit = digits[0];
  if (!digit) return bits === 0 && count < 6 ? text : null;
  const read = (spelt: string) => guessLetters(digits.slice(1), text, bits * 64 + BASE64.indexOf(spelt), count + 6);
  return read(digit.toUpperCase()) ?? (digit < "a" ? null : read(digit));
}

export function labelName(keyword: string): string {
  const name = definitionOf(keyword)?.name ?? (TAG.test(keyword) && t(`tag.${keyword.at(-1)}` as "tag.1"));
  if (name) return name;
  try {
    const text = keyword.replace(/&([a-z\d+,]{3,40})-/g, (run, digits) => guessLetters(digits) ?? run);
    return decodeURIComponent(text.replaceAll("=", "%"));
  } catch {
    return keyword;
  }
}

/** Keywords of the labels that any of the emails has, sorted. */
export function labelsOf(emails: Pick<EmailSummary, "keywords">[]): string[] {
  const keywords = new Set(emails.flatMap((email) => Object.keys(email.keywords)));
  return [...keywords].filter((keyword) => TAG.test(keyword) || !RESERVED.test(keyword)).sort();
}

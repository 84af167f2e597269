/** Search query syntax: `from:(anna OR ben) before:2025-03-01 has:attachment "annual report" -draft`. */
import type { Filter, FilterCondition, Mailbox } from "../jmap/types.ts";
import { isKeywordText, keywordOfLabel } from "./labels.ts";

/** The query behind the "Starred" view. */
export const STARRED = "is:starred";

/** A closing bracket, or a term: minus, operator, and then an opening bracket, a phrase or a word. */
const TOKEN = /\)|(-?)(?:([a-z_]+):)?(?:(\()|"([^"]*)"?|((?:\([^\s()]*\)|[^\s)])+))/gi;

/** Brackets nested more deeply are ignored. */
const DEPTH_MAX = 10;

function utcDate(date: Date): string | null {
  return date.getFullYear() >= 1000 ? `${date.toISOString().slice(0, 19)}Z` : null;
}

function dateOf(text: string): string | null {
  const [, year, month = "1", day = "1"] = /^([12]\d{3})(?:[-/.](\d\d?))?(?:[-/.](\d\d?))?$/.exec(text) ?? [];
  const date = new Date(Number(year), Number(month) - 1, Number(day));
  // The 31st of February would become a day in March.
  return date.getMonth() === Number(month) - 1 ? utcDate(date) : null;
}

const AGE_HOURS: Record<string, number> = { h: 1, d: 24, w: 7 * 24, m: 30 * 24, y: 365 * 24 };

function dateOfAge(text: string): string | null {
  const [, digits, unit = ""] = /^(\d+)([hdwmy])$/.exec(text) ?? [];
  return utcDate(new Date(Date.now() - Number(digits) * (AGE_HOURS[unit] ?? 0) * 3_600_000));
}

const SIZE_UNITS: Record<string, number> = { k: 1_000, m: 1_000_000, g: 1_000_000_000 };

function sizeOf(text: string): number | null {
  const [, digits, unit = ""] = /^(\d{1,10}(?:\.\d+)?)([kmg]?)b?$/.exec(text) ?? [];
  return digits === undefined ? null : Math.round(Number(digits) * (SIZE_UNITS[unit] ?? 1));
}

const STATES = new Map<string, FilterCondition>([
  ["unread", { notKeyword: "$seen" }],
  ["read", { hasKeyword: "$seen" }],
  ["flagged", { hasKeyword: "$flagged" }],
  ["starred", { hasKeyword: "$flagged" }],
  ["answered", { hasKeyword: "$answered" }],
  ["forwarded", { hasKeyword: "$forwarded" }],
  ["draft", { hasKeyword: "$draft" }],
]);

/** Without quotes, the words of a text match in any order (RFC 8621 §4.4.1). */
function phrase(text: string): string {
  return /\s/.test(text) ? `"${text.replaceAll("\\", "\\\\")}"` : text;
}

function condition(name: keyof FilterCondition, value: string | number | null | undefined): FilterCondition | null {
  return value === null || value === undefined ? null : { [name]: value };
}

function combine(operator: "AND" | "OR", conditions: Filter[]): Filter {
  return conditions.length > 1 ? { operator, conditions } : (conditions[0] ?? {});
}

/** The folder with this path, such as `travel/spain`, or else with a path that ends so. `path` is in lower case. */
function findMailbox(mailboxes: Mailbox[], path: string): Mailbox | undefined {
  const matches = (mailbox: Mailbox | undefined, rest: string, isWhole: boolean): boolean => {
    if (!mailbox) return false;
    const name = mailbox.name.toLowerCase();
    if (mailbox.role === (rest === "spam" ? "junk" : rest)) return true;
    if (rest === name) return !isWhole || !mailbox.parentId;
    if (!rest.endsWith(`/${name}`)) return false;
    const parent = mailboxes.find(({ id }) => id === mailbox.parentId);
    return matches(parent, rest.slice(0, -name.length - 1), isWhole);
  };
  const find = (isWhole: boolean) => mailboxes.find((mailbox) => matches(mailbox, path, isWhole));
  return find(true) ?? find(false);
}

/** A parsed query. OR binds more tightly than the implied AND, as in Gmail. */
class Query {
  readonly conditions: Filter[];
  /** Terms that look like an operator, but are searched as text. */
  readonly unknown: string[] = [];
  namesMailbox = false;
  private readonly tokens: RegExpExecArray[];

  constructor(
    text: string,
    private readonly mailboxes: Mailbox[],
    private readonly ownAddresses: string[] = [],
  ) {
    this.tokens = [...text.matchAll(TOKEN)];
    this.conditions = this.group(undefined, 0, false);
  }

  /** Reads up to the closing bracket. `outer` is the operator before the opening one. */
  private group(outer: string | undefined, depth: number, isNegated: boolean): Filter[] {
    const all: Filter[][] = [];
    let isAlternative = false;
    for (let token = this.tokens.shift(); token; token = this.tokens.shift()) {
      const [text, minus, operator = outer, bracket, quoted, bare] = token;
      if (text === ")" && depth > 0) break;
      if (text === ")" || text === "AND" || quoted?.trim() === "" || (bracket && depth === DEPTH_MAX)) continue;
      if (text === "OR" && all.length > 0) {
        isAlternative = true;
        continue;
      }
      const negates = isNegated !== (minus === "-");
      const inner = bracket
        ? this.group(operator, depth + 1, negates)
        : [this.ownTerm(operator, bare) ?? this.term(operator, quoted ?? bare ?? "", negates)];
      if (inner.length === 0) continue;
      const filter: Filter = minus ? { operator: "NOT", conditions: [combine("AND", inner)] } : combine("AND", inner);
      if (isAlternative) all.at(-1)?.push(filter);
      else all.push([filter]);
      isAlternative = false;
    }
    return all.map((alternatives) => combine("OR", alternatives));
  }

  /** Expands `from:me` and its siblings; null for any other term. */
  private ownTerm(operator = "", word = ""): Filter | null {
    if (!/^(from|to|b?cc):me$/i.test(`${operator}:${word}`) || this.ownAddresses.length === 0) return null;
    return combine(
      "OR",
      this.ownAddresses.map((address) => ({ [operator.toLowerCase()]: address })),
    );
  }

  private term(operator: string | undefined, value: string, isNegated: boolean): Filter {
    if (!operator) return { text: phrase(value) };
    const known = this.conditionOf(operator.toLowerCase(), value);
    if (known && /^in$/i.test(operator) && !isNegated) this.namesMailbox = true;
    if (known) return known;
    const text = `${operator}:${value}`;
    // A web address is not a mistyped operator.
    if (!value.startsWith("//")) this.unknown.push(text);
    return { text: phrase(text) };
  }

  /** Null if the operator is unknown, or its value is invalid. */
  private conditionOf(operator: string, value: string): Filter | null {
    const lower = value.toLowerCase();
    switch (operator) {
      case "from":
      case "to":
      case "cc":
      case "bcc":
      case "subject":
      case "body":
        return { [operator]: phrase(value) };
      case "filename":
        // An extension of Mailrook; see docs/reference/jmap.md.
        return { attachmentName: phrase(value.replace(/^\*+(?=.)/, "")) };
      case "has":
        return /^(attachment|anhang)s?$/.test(lower) ? { hasAttachment: true } : null;
      case "is":
        return STATES.get(lower) ?? null;
      case "label":
        return condition("hasKeyword", keywordOfLabel(value));
      case "keyword":
        return isKeywordText(value) ? { hasKeyword: lower } : null;
      case "in":
        return lower === "anywhere" ? {} : condition("inMailbox", findMailbox(this.mailboxes, lower)?.id);
      case "before":
      case "after":
        return condition(operator, dateOf(value));
      case "older_than":
      case "newer_than":
        return condition(operator === "older_than" ? "before" : "after", dateOfAge(lower));
      case "larger":
      case "smaller":
        return condition(operator === "larger" ? "minSize" : "maxSize", sizeOf(lower));
      default:
        return null;
    }
  }
}

/** Parses a query into a filter. Junk and Trash are searched only if the query names a folder, or `in:anywhere`. */
export function parseSearch(text: string, mailboxes: Mailbox[], ownAddresses: string[] = []): Filter {
  const { conditions, namesMailbox } = new Query(text, mailboxes, ownAddresses);
  const hidden = mailboxes.filter((mailbox) => mailbox.role === "junk" || mailbox.role === "trash");
  if (!namesMailbox && hidden.length > 0) conditions.push({ inMailboxOtherThan: hidden.map((mailbox) => mailbox.id) });
  return combine("AND", conditions);
}

/** Where the filter differs from what the query seems to ask for. */
export function searchRemarks(text: string, mailboxes: Mailbox[]): { unknown: string[] } {
  return new Query(text, mailboxes);
}

/** Search query syntax: `from:anna before:2025-03-01 has:attachment "annual report" -draft`. */
import type { Filter, FilterCondition, Mailbox } from "../jmap/types.ts";

/** Operators in the order in which the help lists them. */
export const OPERATORS = ["from", "to", "subject", "has", "is", "in", "before", "after", "larger", "smaller"] as const;

type Operator = (typeof OPERATORS)[number];

const TERM = /(-?)(?:(\w+):)?(?:"([^"]*)"?|(\S+))/g;

function dateOf(text: string): string | null {
  const [, year, month = "1", day = "1"] = /^(\d{4})(?:-(\d{1,2}))?(?:-(\d{1,2}))?$/.exec(text) ?? [];
  if (!year) return null;
  const date = new Date(Number(year), Number(month) - 1, Number(day));
  return `${date.toISOString().slice(0, 19)}Z`;
}

const SIZE_UNITS: Record<string, number> = { "": 1, k: 1_000, m: 1_000_000, g: 1_000_000_000 };

function sizeOf(text: string): number | null {
  const [, digits, unit] = /^(\d+)([kmg]?)b?$/i.exec(text) ?? [];
  return digits === undefined ? null : Number(digits) * (SIZE_UNITS[(unit ?? "").toLowerCase()] ?? 1);
}

const STATES: Record<string, FilterCondition> = {
  unread: { notKeyword: "$seen" },
  read: { hasKeyword: "$seen" },
  flagged: { hasKeyword: "$flagged" },
  starred: { hasKeyword: "$flagged" },
  answered: { hasKeyword: "$answered" },
  draft: { hasKeyword: "$draft" },
};

function mailboxCondition(name: string, mailboxes: Mailbox[]): FilterCondition | null {
  const wanted = name.toLowerCase();
  const found = mailboxes.find((mailbox) => mailbox.role === wanted || mailbox.name.toLowerCase() === wanted);
  return found ? { inMailbox: found.id } : null;
}

/** The filter condition for an operator; null if its value is invalid, in which case the term is searched as text. */
function conditionOf(operator: Operator, value: string, mailboxes: Mailbox[]): FilterCondition | null {
  switch (operator) {
    case "from":
    case "to":
    case "subject":
      return { [operator]: value };
    case "has":
      return /^(attachment|anhang)s?$/i.test(value) ? { hasAttachment: true } : null;
    case "is":
      return STATES[value.toLowerCase()] ?? null;
    case "in":
      return mailboxCondition(value, mailboxes);
    case "before":
    case "after": {
      const date = dateOf(value);
      return date === null ? null : { [operator]: date };
    }
    case "larger":
    case "smaller": {
      const size = sizeOf(value);
      return size === null ? null : operator === "larger" ? { minSize: size } : { maxSize: size };
    }
  }
}

/** Parses a query into a filter. Junk and Trash are searched only if the query names that folder. */
export function parseSearch(text: string, mailboxes: Mailbox[]): Filter {
  const conditions: Filter[] = [];
  let namesMailbox = false;
  for (const [term, minus, name, quoted, bare] of text.matchAll(TERM)) {
    const value = quoted ?? bare ?? "";
    const operator = OPERATORS.find((known) => known === name?.toLowerCase());
    const known = operator && value ? conditionOf(operator, value, mailboxes) : null;
    const condition = known ?? { text: name ? term.replace(/^-/, "") : value };
    if (condition.inMailbox) namesMailbox = true;
    conditions.push(minus ? { operator: "NOT", conditions: [condition] } : condition);
  }
  const hidden = mailboxes.filter((mailbox) => mailbox.role === "junk" || mailbox.role === "trash");
  if (!namesMailbox && hidden.length > 0) conditions.push({ inMailboxOtherThan: hidden.map((mailbox) => mailbox.id) });
  return conditions.length === 1 && conditions[0] ? conditions[0] : { operator: "AND", conditions };
}

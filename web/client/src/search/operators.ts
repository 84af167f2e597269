/** The operators of a query, with their synonyms from Gmail, Outlook and Fastmail. */

import type { Filter, FilterCondition } from "../jmap/types.ts";
import { isKeywordText, keywordOfLabel } from "../mail/labels.ts";
import { locale } from "../texts/index.ts";
import { dateOfAge, periodOf } from "./dates.ts";

const SYNONYMS: Record<string, string[]> = {
  in: ["folder"],
  with: ["participants"],
  filename: ["attachment", "attachments"],
  filetype: ["ext"],
  hasattachment: ["hasattachments"],
  isread: ["read"],
  list: ["listid", "list-id"],
  rfc822msgid: ["msgid", "messageid", "message-id"],
  before: ["older"],
  after: ["newer", "since"],
  date: ["on", "received", "sent"],
  larger: ["larger_than"],
  smaller: ["smaller_than"],
};

const STATE_KEYWORDS = new Map([
  ["read", "$seen"],
  ["seen", "$seen"],
  ["flagged", "$flagged"],
  ["starred", "$flagged"],
  ["answered", "$answered"],
  ["replied", "$answered"],
  ["forwarded", "$forwarded"],
  ["draft", "$draft"],
]);

const SIZE_UNITS: Record<string, number> = { k: 1_000, m: 1_000_000, g: 1_000_000_000 };

export function canonicalOperator(typed: string): string {
  const name = typed.toLowerCase();
  return Object.keys(SYNONYMS).find((operator) => SYNONYMS[operator]?.includes(name)) ?? name;
}

/** Without quotes, a word also finds its other forms. */
export function searchString(value: string, isExact: boolean): string {
  return isExact ? `"${value.replace(/[\\"]/g, "\\$&")}"` : value;
}

/** Null if the operator is unknown, or its value is invalid. */
export function conditionOf(operator: string, value: string, isExact: boolean): Filter | null {
  const lower = value.toLowerCase();
  const text = searchString(value, isExact);
  const isYes = /^(yes|true|1)$/.test(lower) || (/^(no|false|0)$/.test(lower) ? false : null);
  switch (operator) {
    case "from":
    case "to":
    case "cc":
    case "bcc":
    case "subject":
    case "body":
      return { [operator]: text };
    case "with":
      return { operator: "OR", conditions: [{ from: text }, { to: text }, { cc: text }, { bcc: text }] };
    case "filename":
      // An extension of Mailrook; see docs/reference/jmap.md.
      return { attachmentName: text.replace(/^\*+(?=.)/, "") };
    case "filetype":
      return { attachmentName: lower.replace(/^[*.]*/, ".") };
    case "list":
      // RFC 2919 §2: the id of dev@example.org is usually dev.example.org.
      return value.includes("@")
        ? { operator: "OR", conditions: [header("List-Id", value.replace("@", ".")), header("List-Post", value)] }
        : header("List-Id", value);
    case "rfc822msgid":
      return header("Message-ID", `<${value.replace(/^<|>$/g, "")}>`);
    case "has":
      return /^(attachment|anhang)s?$/.test(lower) ? { hasAttachment: true } : null;
    case "hasattachment":
      return condition("hasAttachment", isYes);
    case "isread":
    case "isflagged":
      return isYes === null ? null : stateOf(operator.replace("is", isYes ? "" : "un"));
    case "is":
      return stateOf(lower);
    case "label":
      return condition("hasKeyword", keywordOfLabel(value));
    case "keyword":
      return isKeywordText(value) ? { hasKeyword: lower } : null;
    case "size":
      return condition(lower.startsWith("<") ? "maxSize" : "minSize", sizeOf(lower.replace(/^[<>]=?/, "")));
    case "larger":
    case "smaller":
      return condition(operator === "larger" ? "minSize" : "maxSize", sizeOf(lower));
    default:
      return dateConditionOf(operator, lower);
  }
}

function dateConditionOf(operator: string, value: string): FilterCondition | null {
  const period = (text: string) => periodOf(text, locale.value);
  switch (operator) {
    case "before":
    case "after":
      return condition(operator, period(value)?.start ?? dateOfAge(value));
    case "until":
      return condition("before", period(value)?.end);
    case "older_than":
    case "newer_than":
      return condition(operator === "older_than" ? "before" : "after", dateOfAge(value));
    case "date": {
      const [first, last = first] = value.split("..").map(period);
      return first && last ? { after: first.start, before: last.end } : null;
    }
    default:
      return null;
  }
}

function stateOf(state: string): FilterCondition | null {
  return condition(state.startsWith("un") ? "notKeyword" : "hasKeyword", STATE_KEYWORDS.get(state.replace(/^un/, "")));
}

function sizeOf(text: string): number | null {
  // In French, a byte is an octet: "2,5 Mo".
  const [, digits, unit = ""] = /^(\d{1,10}(?:\.\d+|,\d\d?)?) ?([kmg]?)[bo]?$/.exec(text) ?? [];
  return digits === undefined ? null : Math.round(Number(digits.replace(",", ".")) * (SIZE_UNITS[unit] ?? 1));
}

function header(name: string, value: string): FilterCondition {
  return { header: [name, value] };
}

function condition(name: keyof FilterCondition, value: unknown): FilterCondition | null {
  return value === null || value === undefined ? null : { [name]: value };
}

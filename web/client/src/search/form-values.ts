/** Conversion between a query and the fields of the search form. Terms without a field stay among the words. */
import { isAddress, parseAddresses } from "../mail/addresses.ts";
import { periodOf } from "./dates.ts";
import { isClosing, isOr, tokenize } from "./tokens.ts";

/** Each field but `words` is named after its operator. */
const EMPTY = { from: "", to: "", subject: "", in: "", after: "", until: "", has: "", words: "" };

export type FormValues = typeof EMPTY;

export function formValuesOf(query: string): FormValues {
  const values = { ...EMPTY };
  const terms = outerTerms(query);
  const words = terms.filter((term, at) => {
    const [, operator, value = ""] = /^(from|to|subject|in|after|until|has):\s*(.+)$/i.exec(term) ?? [];
    const field = operator?.toLowerCase() as keyof FormValues | undefined;
    const isOperand = isOr(terms[at - 1]) || isOr(terms[at + 1]) || terms[at - 1] === "NOT";
    if (!field || values[field] || isOperand || !fits(field, value)) return true;
    values[field] = value.replace(/^\((.*)\)$/, "$1");
    return false;
  });
  return { ...values, words: words.join(" ") };
}

export function queryOf({ words, ...fields }: FormValues): string {
  const entries = Object.entries({ ...fields, from: people(fields.from), to: people(fields.to) });
  const terms = entries.flatMap(([operator, value]) => {
    const tokens = tokenize(value);
    if (tokens.length === 0) return [];
    return tokens.length > 1 || tokens[0]?.isNegated
      ? `${operator}:(${balanced(value)})`
      : `${operator}:${balanced(value)}`;
  });
  return [...terms, words.trim()].join(" ").trim();
}

function fits(field: keyof FormValues, value: string): boolean {
  if (field === "after" || field === "until") return /^\d{4}-\d\d-\d\d$/.test(value) && periodOf(value) !== null;
  if (field === "in") return !/^[({]/.test(value);
  return field !== "has" || value === "attachment";
}

/** The terms outside of brackets; a group counts as one. */
function outerTerms(query: string): string[] {
  const starts: number[] = [];
  let depth = 0;
  for (const { source, index, bracket } of tokenize(query)) {
    if (depth === 0) starts.push(index);
    if (bracket) depth += 1;
    else if (isClosing(source) && depth > 0) depth -= 1;
  }
  return starts.map((start, at) => query.slice(start, starts[at + 1]).trim());
}

/** Drops unpaired brackets and quotation marks, which would reach into the next field. */
function balanced(value: string): string {
  const count = (marks: RegExp) => value.match(marks)?.length ?? 0;
  const text = count(/[({]/g) === count(/[)}]/g) ? value : value.replace(/[(){}]/g, "");
  return (count(/"/g) % 2 ? text.replaceAll('"', "") : text).trim();
}

/** A pasted list such as `Ann <ann@a.example>, ben@b.example` means any of its addresses. */
function people(value: string): string {
  const addresses = /[<,;]/.test(value) ? parseAddresses(value).map(({ email }) => email) : [];
  return addresses.length > 0 && addresses.every(isAddress) ? addresses.join(" OR ") : value;
}

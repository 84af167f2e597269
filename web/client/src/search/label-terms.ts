/** Labels in a query. */
import { keywordOfLabel, labelName } from "../mail/labels.ts";
import { replaceTerms } from "./replace-terms.ts";

/** The term that finds a label's mail. */
export function labelTerm(keyword: string): string {
  const name = labelName(keyword);
  // Another client's keyword may not follow our encoding, and a phrase cannot contain a quote.
  return keywordOfLabel(name) === keyword && !name.includes('"') ? `label:"${name}"` : `keyword:${keyword}`;
}

/** Replaces the terms that name a label. */
export function replaceLabel(query: string, keyword: string, term: string): string {
  return replaceTerms(query, (operator, { value }) => {
    const named = operator === "label" ? keywordOfLabel(value) : operator === "keyword" && value.toLowerCase();
    return named === keyword ? term : null;
  });
}

export const usesLabel = (query: string, keyword: string) => replaceLabel(query, keyword, "") !== query;

/** True if a query lists a label's mail, and has no other condition. */
export function isLabelQuery(query: string, keyword: string): boolean {
  return /^label:( in:anywhere)?$/.test(replaceLabel(query, keyword, "label:"));
}

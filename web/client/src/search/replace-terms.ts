import { canonicalOperator } from "./operators.ts";
import { isClosing, type Token, tokenize } from "./tokens.ts";

/** Rewrites a query term by term. `replace` gets the operator that applies to a term, and returns null to keep it. */
export function replaceTerms(query: string, replace: (operator: string, term: Token) => string | null): string {
  const groups: string[] = [];
  let [rewritten, end] = ["", 0];
  for (const token of tokenize(query)) {
    const { source, index, isNegated, operator = groups.at(-1) ?? "", bracket } = token;
    if (bracket) groups.push(operator);
    else if (isClosing(source)) groups.pop();
    else {
      const term = replace(canonicalOperator(operator), token);
      if (term === null) continue;
      rewritten += `${query.slice(end, index)}${isNegated ? "-" : ""}${term}`;
      end = index + source.length;
    }
  }
  return rewritten + query.slice(end);
}

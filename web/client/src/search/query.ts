/** Search query syntax: `from:(anna OR ben) before:2025-03-01 has:attachment "annual report" -draft`. */
import type { Filter, Id, Mailbox } from "../jmap/types.ts";
import { findMailbox } from "./folders.ts";
import { canonicalOperator, conditionOf, searchString } from "./operators.ts";
import { isClosing, isOr, type Token, tokenize } from "./tokens.ts";

/** Brackets nested more deeply are ignored. */
const DEPTH_MAX = 10;

/** A parsed query. OR binds more tightly than the implied AND, as in Gmail. */
export class Query {
  readonly filter: Filter;
  /** Terms that look like an operator, but are searched as text. */
  readonly unknown: string[] = [];
  /** Junk and Trash, unless the query names a folder or has `in:anywhere`. */
  readonly omitted: Mailbox[];
  /** Folders that the query names, and Junk and Trash. A result in one of them stands only for mail in that folder. */
  readonly separateMailboxIds: Id[];
  private readonly conditions: Filter[];
  private readonly tokens: Token[];
  private namesMailbox = false;

  constructor(
    text: string,
    private readonly mailboxes: Mailbox[],
    private readonly ownAddresses: string[] = [],
  ) {
    const hidden = mailboxes.filter(({ role }) => role === "junk" || role === "trash");
    this.separateMailboxIds = hidden.map(({ id }) => id);
    this.tokens = withoutPunctuation(tokenize(text));
    this.conditions = this.group(undefined, 0, false);
    this.omitted = this.namesMailbox ? [] : hidden;
    const scope = this.omitted.length > 0 ? [{ inMailboxOtherThan: hidden.map(({ id }) => id) }] : [];
    this.filter = combine("AND", [...this.conditions, ...scope]);
  }

  /** The filter for the matches in an omitted folder. */
  filterIn(inMailbox: Id): Filter {
    return combine("AND", [{ inMailbox }, ...this.conditions]);
  }

  /** True if every match is in this folder. */
  isConfinedTo(mailboxId: Id, filter = this.filter): boolean {
    if (!("operator" in filter)) return filter.inMailbox === mailboxId;
    return filter.operator === "AND" && filter.conditions.some((part) => this.isConfinedTo(mailboxId, part));
  }

  /** Reads up to the closing bracket. `outer` is the operator before the opening one. */
  private group(outer: string | undefined, depth: number, isNegated: boolean): Filter[] {
    const all: Filter[][] = [];
    let [isAlternative, followsNot] = [false, false];
    for (let token = this.tokens.shift(); token; token = this.tokens.shift()) {
      const { source, operator = outer, bracket, value } = token;
      if (isClosing(source) && depth > 0) break;
      if (source === "AND" || (bracket ? depth === DEPTH_MAX : value === "")) continue;
      if (isOr(source) && all.length > 0) isAlternative = true;
      else if (source === "NOT" && this.tokens.length > 0) followsNot = !followsNot;
      else {
        const negates = token.isNegated !== followsNot;
        const inner = bracket
          ? this.group(operator, depth + 1, isNegated !== negates)
          : [this.term({ ...token, operator }, isNegated !== negates)];
        followsNot = false;
        if (inner.length === 0) continue;
        const positive = combine(bracket === "{" ? "OR" : "AND", inner);
        const filter: Filter = negates ? { operator: "NOT", conditions: [positive] } : positive;
        if (isAlternative) all.at(-1)?.push(filter);
        else all.push([filter]);
        isAlternative = false;
      }
    }
    return all.map((alternatives) => combine("OR", alternatives));
  }

  private term({ source, operator, value, isExact }: Token, isNegated: boolean): Filter {
    if (/^((AROUND|NEAR|XOR)\b|\|$)/.test(source)) this.unknown.push(source);
    if (!operator) return { text: searchString(value, isExact) };
    const name = canonicalOperator(operator);
    if (/^(from|to|b?cc|with):me$/i.test(`${name}:${value}`) && !isExact && this.ownAddresses.length > 0) {
      const own = this.ownAddresses.flatMap((address) => conditionOf(name, address, false) ?? []);
      return combine("OR", own);
    }
    const known = name === "in" ? this.folder(value, isExact, isNegated) : conditionOf(name, value, isExact);
    if (known) return known;
    const text = `${operator}:${value}`;
    // A web address is not a mistyped operator.
    if (!value.startsWith("//")) this.unknown.push(text);
    return { text: searchString(text, isExact) };
  }

  private folder(path: string, isQuoted: boolean, isNegated: boolean): Filter | null {
    const mailbox = findMailbox(this.mailboxes, path, isQuoted);
    if (!mailbox && !/^(anywhere|all)$/i.test(path)) return null;
    this.namesMailbox ||= !isNegated;
    if (mailbox && !isNegated) this.separateMailboxIds.push(mailbox.id);
    return mailbox ? { inMailbox: mailbox.id } : {};
  }
}

function combine(operator: "AND" | "OR", conditions: Filter[]): Filter {
  return conditions.length > 1 ? { operator, conditions } : (conditions[0] ?? {});
}

/** The dash in "Minutes - March" is not a word, and would match nothing. */
function withoutPunctuation(tokens: Token[]): Token[] {
  const kept = tokens.filter(
    ({ source, operator, value }) => operator || isOr(source) || !/^[\p{P}+<=>|~^`]+$/u.test(value),
  );
  return kept.some(({ value }) => value) ? kept : tokens;
}

/**
 * Filter rules, and the Sieve script (RFC 5228) that stores and runs them.
 *
 * Each rule is written twice: as JSON in a comment, and as Sieve. A script belongs to the webmail only if generating it
 * again from its comments gives the same bytes. So the output for existing rules must never change: a new format needs
 * a new header, and must still read the earlier ones. Format 2 adds {@link Rule.neverJunk}; a rule without that property
 * is written as in format 1. Format 3 adds the action "label".
 *
 * `fileinto` stores the flags that are set when it runs (RFC 5232 §5). So a matching rule only notes its number in a
 * variable (RFC 5229), and the message is filed at the end of the script, with the flags of all rules.
 */
import type { Id } from "../jmap/types.ts";

export const FIELDS = ["from", "to", "subject", "body", "list", "header", "size"] as const;
export type Field = (typeof FIELDS)[number];

const TEXT_OPERATORS = ["contains", "notContains", "is", "isNot", "startsWith", "endsWith"] as const;
export type Operator = (typeof TEXT_OPERATORS)[number] | "over" | "under";

export interface Condition {
  field: Field;
  /** Header field name, if `field` is "header"; otherwise empty. */
  header: string;
  operator: Operator;
  /** A number of kB, if `field` is "size". */
  value: string;
}

export const ACTION_TYPES = ["move", "copy", "markRead", "star", "label", "forward"] as const;

/** Sieve addresses a folder by its path. Delivery reads the id from the rule's comment, and so follows a rename. */
export interface FolderAction {
  type: "move" | "copy";
  mailboxId: Id;
  path: string;
  /** True if the id is known to be of this account. The script then has it as `mailboxId@accountId`. */
  isBound?: boolean;
}

export type Action =
  | FolderAction
  | { type: "markRead" | "star" }
  | { type: "label"; keyword: string }
  | { type: "forward"; address: string };

export interface Rule {
  id: string;
  name: string;
  isEnabled: boolean;
  match: "all" | "any";
  /** A rule without conditions matches every message. */
  conditions: Condition[];
  actions: Action[];
  /** Skip the later rules if this one matches. */
  stop: boolean;
  /**
   * If false, the rule skips spam. If true, it applies to spam too, and keeps it out of Junk. A rule of format 1 lacks
   * the property: it applies to spam, and ignores the case of ASCII letters only.
   */
  neverJunk?: boolean;
}

export interface RuleSet {
  /** Name of another program's script, which runs before the rules. */
  include: string | null;
  rules: Rule[];
}

const headerOf = (format: number) =>
  `# Mailrook webmail rules, format ${format}. After any edit, the webmail treats this script as read-only.`;
const INCLUDE_PREFIX = "# include: ";
const RULE_PREFIX = "# rule: ";

const HEADERS = { from: '"from"', to: '["to", "cc"]', subject: '"subject"', list: '"list-id"' };

/** True exactly for the mail that goes to Junk without a rule (RFC 5235 §3.2). */
const IS_SPAM = 'spamtest :percent :is "100"';

const UNICODE_CASEMAP = "i;unicode-casemap";

/** True for a rule of format 1 that files mail, and so takes matching spam out of Junk without being asked to. */
export function lacksSpamGuard({ neverJunk, actions }: Rule): boolean {
  return neverJunk === undefined && actions.some((action) => "path" in action);
}

export function operatorsOf(field: Field): readonly Operator[] {
  if (field === "size") return ["over", "under"];
  return field === "body" || field === "list" ? ["contains", "notContains"] : TEXT_OPERATORS;
}

/** Lines of a script, and the rule that they belong to. */
interface Section {
  rule?: Rule;
  lines: string[];
}

export function generateScript(ruleSet: RuleSet): string {
  return [...sectionsOf(ruleSet).flatMap(({ lines }) => lines), ""].join("\r\n");
}

/** The rule that a line of the generated script belongs to. Lines count from 1. */
export function ruleAtLine(ruleSet: RuleSet, line: number): Rule | undefined {
  return sectionsOf(ruleSet).flatMap(({ rule, lines }) => lines.map(() => rule))[line - 1];
}

function sectionsOf({ include, rules }: RuleSet): Section[] {
  const required = new Set<string>();
  const sections: Section[] = [];
  if (include !== null) {
    required.add("include");
    // RFC 6609 §3.2. It comes first, so that no rule changes what that script does.
    const lines = ["", INCLUDE_PREFIX + JSON.stringify(include), `include :personal :optional ${quote(include)};`];
    sections.push({ lines });
  }
  const filing = { copy: [] as Section[], move: [] as Section[] };
  const neverJunk: string[] = [];
  let mayHaveStopped = false;
  for (const [index, rule] of rules.map(canonical).entries()) {
    sections.push({ rule, lines: ["", RULE_PREFIX + JSON.stringify(rule)] });
    if (!rule.isEnabled) continue;
    required.add("variables");
    const mark = `<${index + 1}>`;
    sections.push({ rule, lines: ruleLines(rule, mark, mayHaveStopped, required) });
    mayHaveStopped ||= rule.stop;
    if (rule.neverJunk) neverJunk.push(`"${mark}"`);
    for (const type of ["copy", "move"] as const) {
      const commands = rule.actions.flatMap((action) => (action.type === type ? commandOf(action, required) : []));
      if (commands.length === 0) continue;
      // Only the first matching rule moves the message.
      const keyword = type === "move" && filing.move.length > 0 ? "elsif" : "if";
      filing[type].push({ rule, lines: block(`${keyword} string :contains "\${matched}" "${mark}"`, commands) });
    }
  }
  if (neverJunk.length > 0) {
    // Spam that no rule moves would go to Junk with the implicit keep.
    required.add("fileinto").add("spamtestplus");
    const test = `allof (string :contains "\${matched}" [${neverJunk.join(", ")}], ${IS_SPAM})`;
    filing.move.push({ lines: block(`${filing.move.length > 0 ? "elsif" : "if"} ${test}`, ['fileinto "INBOX"']) });
  }
  const filed = [...filing.copy, ...filing.move];
  if (filed.length > 0) sections.push({ lines: ["", "# Folders of the matching rules"] }, ...filed);
  const require = required.size > 0 ? [`require [${[...required].sort().map(quote).join(", ")}];`] : [];
  const hasLabels = rules.some((rule) => rule.actions.some(({ type }) => type === "label"));
  const format = hasLabels ? 3 : rules.some((rule) => rule.neverJunk !== undefined) ? 2 : 1;
  return [{ lines: [headerOf(format), ...require] }, ...sections];
}

/** The rules of a script, or null unless the script is exactly what {@link generateScript} writes. */
export function parseScript(script: string): RuleSet | null {
  const lines = script.split("\r\n");
  const comments = (prefix: string) =>
    lines.filter((line) => line.startsWith(prefix)).map((line) => JSON.parse(line.slice(prefix.length)));
  try {
    const ruleSet: RuleSet = { include: comments(INCLUDE_PREFIX)[0] ?? null, rules: comments(RULE_PREFIX) };
    return generateScript(ruleSet) === script ? ruleSet : null;
  } catch {
    // The comments are not JSON, or not rules.
    return null;
  }
}

export function isSameRule(one: Rule, other: Rule): boolean {
  return JSON.stringify(canonical(one)) === JSON.stringify(canonical(other));
}

/** A quoted string (RFC 5228 §2.4.2). Control characters and lone surrogates become spaces. */
export function quote(text: string): string {
  return `"${text.replace(/[\p{Cc}\p{Cs}]/gu, " ").replace(/["\\]/g, "\\$&")}"`;
}

/** A quoted string in which no variable is expanded: an unset one, which is empty, splits each `${` (RFC 5229 §3). */
function constant(text: string): string {
  return quote(text.replace(/\$(?=\{)/g, () => `$\${empty}`));
}

function oneOf<T>(known: readonly T[], value: T): T {
  if (!known.includes(value)) throw new RangeError(`unknown value in a rule: ${value}`);
  return value;
}

/** A copy with only the known properties, in fixed order and with the right types. Throws on an unknown keyword. */
function canonical(rule: Rule): Rule {
  return {
    id: String(rule.id),
    name: String(rule.name),
    isEnabled: Boolean(rule.isEnabled),
    match: oneOf(["all", "any"], rule.match),
    conditions: rule.conditions.map(({ field, header, operator, value }) => ({
      field: oneOf(FIELDS, field),
      header: field === "header" ? String(header) : "",
      operator: oneOf(operatorsOf(field), operator),
      value: String(value),
    })),
    actions: rule.actions.map(canonicalAction),
    stop: Boolean(rule.stop),
    ...(rule.neverJunk !== undefined && { neverJunk: Boolean(rule.neverJunk) }),
  };
}

function canonicalAction(action: Action): Action {
  switch (action.type) {
    case "move":
    case "copy":
      return { type: action.type, mailboxId: String(action.mailboxId), path: String(action.path) };
    case "forward":
      return { type: action.type, address: String(action.address) };
    case "label":
      return { type: action.type, keyword: String(action.keyword) };
    default:
      return { type: oneOf(["markRead", "star"], action.type) };
  }
}

function ruleLines(rule: Rule, mark: string, mayHaveStopped: boolean, required: Set<string>): string[] {
  const { match, conditions, actions, stop, neverJunk } = rule;
  const tests = conditions.map((condition) => testOf(condition, neverJunk !== undefined, required));
  const test = tests.length > 1 ? `${match}of (${tests.join(", ")})` : (tests[0] ?? "true");
  const commands = actions.flatMap((action) => ("path" in action ? [] : commandOf(action, required)));
  if (neverJunk || actions.some((action) => "path" in action)) commands.push(`set "matched" "\${matched}${mark}"`);
  if (stop) commands.push('set "stopped" "yes"');
  const guards = mayHaveStopped ? [`string :is "\${stopped}" ""`] : [];
  if (neverJunk === false) {
    required.add("spamtestplus");
    guards.push(`not ${IS_SPAM}`);
  }
  return block(guards.length > 0 ? `if allof (${[...guards, test].join(", ")})` : `if ${test}`, commands);
}

function block(head: string, commands: string[]): string[] {
  return [`${head} {`, ...commands.map((command) => `  ${command};`), "}"];
}

function testOf({ field, header, operator, value }: Condition, foldsUnicode: boolean, required: Set<string>): string {
  if (field === "size") {
    if (!/^\d{1,9}$/.test(value)) throw new RangeError(`invalid size in a rule: ${value}`);
    // The webmail shows sizes in decimal units, but Sieve's "K" is 1,024.
    return `size :${operator} ${Number(value) * 1000}`;
  }
  const not = operator === "notContains" || operator === "isNot" ? "not " : "";
  const [matchType, key] = comparisonOf(operator, value);
  if (field === "body") required.add("body");
  // "Contains" also searches display names; the other operators compare the bare address.
  const isAddress = (field === "from" || field === "to") && matchType !== ":contains";
  const test = field === "body" ? "body :text" : isAddress ? "address" : "header";
  const names = field === "body" ? [] : [field === "header" ? constant(header) : HEADERS[field]];
  const operands = [matchType, ...names, constant(key)].join(" ");
  if (!foldsUnicode || !/\P{ASCII}/u.test(value)) return `${not}${test} ${operands}`;
  // The comparator is optional (RFC 5463 §4), so the script also runs on a server without it.
  required.add("ihave");
  const unicode = `${test} :comparator "${UNICODE_CASEMAP}" ${operands}`;
  return `${not}anyof (${test} ${operands}, allof (ihave "comparator-${UNICODE_CASEMAP}", ${unicode}))`;
}

/** Match type and key (RFC 5228 §2.7.1). */
function comparisonOf(operator: Operator, value: string): [matchType: string, key: string] {
  const literal = value.replace(/[*?\\]/g, "\\$&");
  if (operator === "startsWith") return [":matches", `${literal}*`];
  if (operator === "endsWith") return [":matches", `*${literal}`];
  return [operator === "is" || operator === "isNot" ? ":is" : ":contains", value];
}

function commandOf(action: Action, required: Set<string>): string {
  switch (action.type) {
    case "move":
      required.add("fileinto");
      return `fileinto ${constant(action.path)}`;
    case "copy":
      required.add("fileinto").add("copy");
      return `fileinto :copy ${constant(action.path)}`;
    case "forward":
      required.add("copy");
      return `redirect :copy ${constant(action.address)}`;
    case "label":
      required.add("imap4flags");
      return `addflag ${constant(action.keyword)}`;
    default:
      required.add("imap4flags");
      return `addflag ${quote(action.type === "star" ? "\\Flagged" : "\\Seen")}`;
  }
}

/** Blocked senders. They are the conditions of one ordinary rule, which runs first and moves mail to Junk. */
import type { Id } from "../jmap/types.ts";
import type { Condition, Rule } from "./rule-script.ts";

const RULE_ID = "blocked-senders";

/** False once an earlier release, which lists the rule with the others, has made it do something else. */
export function isBlockRule({ id, isEnabled, match, conditions }: Rule): boolean {
  const isSender = ({ field, operator }: Condition) => field === "from" && operator === "is";
  return id.startsWith(RULE_ID) && isEnabled && match === "any" && conditions.length > 0 && conditions.every(isSender);
}

/** The addresses, in lower case. */
export function blockedSenders(rules: Rule[]): string[] {
  const conditions = rules.filter(isBlockRule).flatMap((rule) => rule.conditions);
  return [...new Set(conditions.map(({ value }) => value.toLowerCase()))];
}

export function withBlocked(rules: Rule[], address: string, junkId: Id): Rule[] {
  const others = rules.filter((rule) => !isBlockRule(rule));
  const addresses = new Set([...blockedSenders(rules), address.toLowerCase()]);
  let id = RULE_ID;
  while (others.some((rule) => rule.id === id)) id += "+";
  const rule: Rule = {
    id,
    name: "Blocked senders",
    isEnabled: true,
    match: "any",
    conditions: [...addresses].sort().map((value) => ({ field: "from", header: "", operator: "is", value })),
    // Saving fills in the path.
    actions: [{ type: "move", mailboxId: junkId, path: "" }],
    stop: true,
    // It must match spam too, or a later rule could take that out of Junk.
    neverJunk: true,
  };
  return [rule, ...others];
}

export function withoutBlocked(rules: Rule[], address: string): Rule[] {
  return rules.flatMap((rule) => {
    if (!isBlockRule(rule)) return rule;
    const conditions = rule.conditions.filter(({ value }) => value.toLowerCase() !== address.toLowerCase());
    // A rule without conditions would match every message.
    return conditions.length > 0 ? { ...rule, conditions } : [];
  });
}

/** Checks for rules that would be stored, but could not work. */
import { isAddress } from "./addresses.ts";
import type { Action, Condition, Rule } from "./rule-script.ts";

/** The address in `Anna Berg <anna@example.org>`; any other text is only trimmed. */
export function bareAddress(text: string): string {
  return (/^(?:"[^"]*"|[^"<>@])*<([^<>]+)>\s*$/.exec(text)?.[1] ?? text).trim();
}

function comparesAddress({ field, operator }: Condition): boolean {
  return (field === "from" || field === "to") && operator !== "contains" && operator !== "notContains";
}

/** Trims the values, and drops display names where only the address counts. */
export function normalizeRule(rule: Rule): Rule {
  return {
    ...rule,
    conditions: rule.conditions.map((condition) => ({
      ...condition,
      value: comparesAddress(condition) ? bareAddress(condition.value) : condition.value.trim(),
    })),
    actions: rule.actions.map((action) =>
      action.type === "forward" ? { ...action, address: bareAddress(action.address) } : action,
    ),
  };
}

/** True if the condition compares addresses with a value that no address can match. */
export function matchesNoAddress(condition: Condition): boolean {
  if (!comparesAddress(condition)) return false;
  const { operator, value } = condition;
  return operator === "is" || operator === "isNot" ? !isAddress(value) : /[\s<>,;]/.test(value);
}

/** Distinct addresses that the rules forward to. */
export function forwardTargets(...rules: Rule[]): string[] {
  const actions = rules.flatMap((rule) => rule.actions);
  return [...new Set(actions.flatMap((action) => (action.type === "forward" ? action.address : [])))];
}

/** Enabled rules that can forward a message to over `max` addresses, with `always` and earlier rules that do not stop. */
export function rulesOverRedirectLimit(rules: Rule[], max: number, always: string[] = []): Rule[] {
  const forwarding = rules.filter((rule) => rule.isEnabled && forwardTargets(rule).length > 0);
  return forwarding.filter((rule, index) => {
    const earlier = forwarding.slice(0, index).filter(({ stop }) => !stop);
    return new Set([...always, ...forwardTargets(...earlier, rule)]).size > max;
  });
}

const isLabel = (action: Action, keyword: string) => action.type === "label" && action.keyword === keyword;

export const addsLabel = (rule: Rule, keyword: string) => rule.actions.some((action) => isLabel(action, keyword));

/** The rule after a label's deletion. One that would have no effect is turned off instead. */
export function withoutLabel(rule: Rule, keyword: string): Rule {
  const actions = rule.actions.filter((action) => !isLabel(action, keyword));
  if (actions.length === rule.actions.length) return rule;
  return actions.length > 0 || rule.stop || rule.neverJunk ? { ...rule, actions } : { ...rule, isEnabled: false };
}

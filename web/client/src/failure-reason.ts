/** User-facing description of an error. */
import { MethodError } from "./jmap/connection.ts";
import { RuleRefused } from "./mail/filters.ts";
import { t } from "./texts/index.ts";

export function failureReason(error: unknown): string {
  if (!(error instanceof Error)) return String(error);
  if (error instanceof RuleRefused) return t("ruleRefused", { name: error.ruleName, reason: error.message });
  const isGone = error instanceof MethodError && error.type === "attachmentsGone";
  return isGone ? t("attachmentsGone", { names: error.message }) : error.message;
}

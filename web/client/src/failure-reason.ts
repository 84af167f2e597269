/** User-facing description of an error. */
import { MethodError } from "./jmap/connection.ts";
import { RuleRefused } from "./mail/filters.ts";
import { t } from "./texts/index.ts";

export function failureReason(error: unknown): string {
  if (!(error instanceof Error)) return String(error);
  if (error instanceof RuleRefused) return t("ruleRefused", { name: error.ruleName, reason: error.message });
  if (!(error instanceof MethodError)) return error.message;
  if (error.type === "attachmentsGone") return t("attachmentsGone", { names: error.message });
  // Without a description, the message is only the protocol's name for the error.
  if (error.message !== error.type) return error.message;
  return t(error.type === "overQuota" ? "storageFull" : "noReason");
}

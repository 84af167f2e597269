import { failureReason } from "../failure-reason.ts";
import { MethodError } from "../jmap/connection.ts";
import type { Texts } from "../texts/en.ts";
import { t } from "../texts/index.ts";

const REASONS: Record<string, keyof Texts> = {
  tooLarge: "contactTooLarge",
  overQuota: "contactsFull",
  notFound: "contactGone",
  invalidProperties: "contactInvalid",
  invalidPatch: "contactGone",
  forbidden: "contactsUnavailable",
};

/** User-facing reason why a card was not stored. */
export function refusalReason(error: unknown): string {
  const known = error instanceof MethodError && REASONS[error.type];
  return known ? t(known) : t("refused", { reason: failureReason(error) });
}

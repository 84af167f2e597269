/** Reason of a failure, as the user is told it. */
import { MethodError } from "./jmap/connection.ts";
import { t } from "./texts/index.ts";

export function failureReason(error: unknown): string {
  if (!(error instanceof Error)) return String(error);
  const isGone = error instanceof MethodError && error.type === "attachmentsGone";
  return isGone ? t("attachmentsGone", { names: error.message }) : error.message;
}

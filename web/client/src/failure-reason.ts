/** User-facing description of an error. The server's descriptions are English protocol text, and are not shown. */
import { MethodError } from "./jmap/connection.ts";
import { RequestRefused } from "./jmap/http.ts";
import type { RefusalDetails } from "./jmap/types.ts";
import { RuleRefused } from "./mail/filters.ts";
import type { Texts } from "./texts/en.ts";
import { t } from "./texts/index.ts";

/** Texts by error type (RFC 8620 §3.6.2, §5.3). */
const BY_TYPE: Record<string, keyof Texts> = {
  overQuota: "storageFull",
  tooLarge: "limitReached",
  requestTooLarge: "limitReached",
  "urn:ietf:params:jmap:error:limit": "limitReached",
  tooManyKeywords: "limitReached",
  tooManyMailboxes: "limitReached",
  notFound: "contactGone",
  blobNotFound: "contactGone",
  stateMismatch: "contactGone",
  accountNotFound: "shareGone",
  forbidden: "forbidden",
  accountReadOnly: "forbidden",
  refused: "forbidden",
  passwordRequired: "wrongPassword",
  invalidProperties: "invalidInput",
  invalidSieve: "invalidInput",
  mailboxHasEmail: "folderNotEmpty",
  mailboxHasChild: "folderHasChildren",
  originalGone: "originalGone",
};

/** Texts by the `reason` of a refusal, which takes precedence over its type. */
export const BY_REASON: Record<string, keyof Texts> = {
  limitReached: "limitReached",
  overQuota: "storageFull",
  internalError: "unexpectedError",
  mailboxNotFound: "folderMissing",
  forwardingDisabled: "forwardingDisabled",
  remoteForwardingDisabled: "localTargetsOnly",
  ownAddress: "ownAddress",
  unknownAddress: "recipientUnknown",
  incompleteDomain: "invalidAddress",
  recipientFull: "recipientFull",
  managedByLdap: "passwordElsewhere",
  weakPassword: "passwordWeak",
  wrongPassword: "wrongPassword",
  nameTaken: "nameTaken",
  wrongCode: "wrongCode",
  tooManyCodes: "tooManyCodes",
};

export function failureReason(error: unknown): string {
  if (error instanceof RuleRefused) {
    return t("ruleRefused", { name: error.ruleName, reason: reasonText(error.refusal.details, "invalidInput") });
  }
  if (!(error instanceof MethodError || error instanceof RequestRefused)) return t("unexpectedError");
  // These are the client's own types, whose description holds file names.
  if (error.type === "attachmentsGone") return t("attachmentsGone", { names: error.message });
  if (error.type === "fileNotCopied") return t("fileNotCopied", { name: error.message });
  return reasonText(error.details, BY_TYPE[error.type]);
}

/** The text for the reason of a refusal, or else the fallback. */
export function reasonText(
  { reason = "", name = "", address = "" }: RefusalDetails,
  fallback: keyof Texts = "unexpectedError",
): string {
  return t(BY_REASON[reason] ?? fallback, { name, address, addresses: address });
}

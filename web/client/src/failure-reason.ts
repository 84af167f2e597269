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
};

/**
 * Texts for refusals of credentials and forwarding, which have no `reason`. The first match counts. A unit test
 * checks that the server's source still has these phrases.
 */
export const BY_PHRASE: Record<string, keyof Texts> = {
  "current password": "wrongPassword",
  "password must have at least": "passwordWeak",
  "four unrelated words": "passwordWeak",
  "directory (LDAP)": "passwordElsewhere",
  "already has a password named": "nameTaken",
  "the code is incorrect": "wrongCode",
  "too many incorrect codes": "tooManyCodes",
  "forwarding to remote addresses": "localTargetsOnly",
  "does not allow forwarding": "forwardingDisabled",
  "account's own address": "ownAddress",
  "too many": "limitReached",
  "at most": "limitReached",
};

export function failureReason(error: unknown): string {
  if (error instanceof RuleRefused) {
    return t("ruleRefused", { name: error.ruleName, reason: describedReason(error.message, "invalidInput") });
  }
  if (!(error instanceof MethodError || error instanceof RequestRefused)) return t("unexpectedError");
  // These are the client's own types, whose description holds file names.
  if (error.type === "attachmentsGone") return t("attachmentsGone", { names: error.message });
  if (error.type === "fileNotCopied") return t("fileNotCopied", { name: error.message });
  if (error instanceof MethodError && error.details.reason) return reasonText(error.details, BY_TYPE[error.type]);
  return describedReason(error.message, BY_TYPE[error.type]);
}

/** The text for the reason of a refusal, or else the fallback. */
export function reasonText(
  { reason = "", name = "" }: RefusalDetails,
  fallback: keyof Texts = "unexpectedError",
): string {
  return t(BY_REASON[reason] ?? fallback, { name });
}

/** The text for a description from the server, or else the fallback. */
function describedReason(description: string, fallback: keyof Texts = "unexpectedError"): string {
  const addresses = /the address (\S+) does not exist/.exec(description)?.[1];
  if (addresses) return t("recipientUnknown", { addresses });
  const address = /the domain of (\S+) is incomplete/.exec(description)?.[1];
  if (address) return t("invalidAddress", { address });
  return t(Object.entries(BY_PHRASE).find(([phrase]) => description.includes(phrase))?.[1] ?? fallback);
}

/** The spam filter's verdict on a message, reduced to its main reason. The rules are those of `filter/inbound`. */
import type { EmailHeader } from "../jmap/types.ts";
import { ownSpamStatus } from "./header-fields.ts";

/** Reasons with the names of their rules. */
const SPAM_REASONS = [
  ["wording", /^BAYES_.*JUNK$/],
  ["forged", /^(DMARC_|SPF_|NOT_AUTHENTICATED$|FROM_WITHIN_UNPROVEN$)/],
  ["listed", /^LISTED_/],
  ["reputation", /^BAD_REPUTATION$/],
  ["server", /REVERSE_NAME|^HELLO_|^EARLY_TALKER$/],
  ["imitation", /^FROM_(NAME|LOOKALIKE)_/],
  ["link", /^LINK_/],
  ["replyTo", /^REPLY_TO_/],
  ["attachment", /^RISKY_ATTACHMENT$/],
  ["test", /^GTUBE$/],
] as const;

const HAM_REASONS = [
  ["correspondent", "CORRESPONDENT"],
  ["contact", "CONTACT"],
  ["rescued", "RESCUED_SENDER"],
] as const;

const WARNINGS = [
  ["senderNamesColleague", "FROM_NAME_COLLEAGUE"],
  ["senderImitatesDomain", "FROM_NAME_OUR_DOMAIN"],
  ["senderImitatesDomain", "FROM_LOOKALIKE_DOMAIN"],
] as const;

type Reason =
  | (typeof SPAM_REASONS | typeof HAM_REASONS)[number][0]
  | "reportedSender"
  | "reportedText"
  | "signs"
  | "otherFilter"
  | "allowed"
  | "fewSigns";

export interface SpamVerdict {
  isSpam: boolean;
  reason: Reason;
  warning: (typeof WARNINGS)[number][0] | undefined;
}

/** Points by rule. */
type Matches = Map<string, number>;

const STATUS = /^(Yes|No),score=(\S+) required=(\S+) tests=(\S+)(.*)/;

/** Null unless this server has filtered the message. */
export function spamVerdict(headers: EmailHeader[] = []): SpamVerdict | null {
  // The field is also folded after commas.
  const status = ownSpamStatus(headers)?.trim().replace(/\s+/g, " ").replaceAll(", ", ",");
  const [, verdict, score, required, tests = "", notes = ""] = STATUS.exec(status ?? "") ?? [];
  if (!verdict) return null;
  const pairs = tests.split(",").map((test) => test.split("="));
  const matches: Matches = new Map(pairs.map(([rule = "", points]) => [rule, Number(points)]));
  const isSpam = verdict === "Yes";
  return {
    isSpam,
    reason: isSpam ? spamReason(matches, Number(score) >= Number(required)) : hamReason(matches, notes),
    warning: WARNINGS.find(([, rule]) => matches.has(rule))?.[0],
  };
}

function spamReason(matches: Matches, reachesThreshold: boolean): Reason {
  // Below the threshold, only a DMARC policy, a hook or a gateway sends mail to Junk.
  if (!reachesThreshold)
    return matches.has("DMARC_QUARANTINE") || matches.has("DMARC_REJECT") ? "forged" : "otherFilter";
  // The user's own report decides, however few points it had to add.
  if (matches.has("REPORTED_SENDER")) return "reportedSender";
  if (matches.has("REPORTED_TEXT")) return "reportedText";
  const [strongest = ""] = [...matches].sort(([, one], [, other]) => other - one)[0] ?? [];
  return SPAM_REASONS.find(([, rules]) => rules.test(strongest))?.[0] ?? "signs";
}

function hamReason(matches: Matches, notes: string): Reason {
  if (notes.split(" ").includes("rule=allow")) return "allowed";
  return HAM_REASONS.find(([, rule]) => matches.has(rule))?.[0] ?? "fewSigns";
}

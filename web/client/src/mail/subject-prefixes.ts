/**
 * Reply and forward prefixes in subjects. They are those that the server's threading ignores, except "Ref" and "Réf",
 * which often introduce a reference number and so must stay in a reply.
 */
import type { Email } from "../jmap/types.ts";

const REPLY_WORDS =
  "re|aw|antwort|antw|sv|svar|ré|rép|res|r|rif|odp|odg|vá|ats|atb|ynt|bls|trả lời|απ|σχετ|на|отв|ответ|відп|השב|תשובה|رد|ตอบกลับ|回复|回覆|答复|答覆|返信|회신|답장";

/** "VS" is also the Finnish reply prefix. Taking a reply for a forward hides no text. */
const FORWARD_WORDS =
  "fwd?|wg|wtr|doorst|vs|vb|vl|fs|tr|rv|enc|i|pd|továbbítás|(İ|i\u0307?)lt|trs|chuyển tiếp|πρθ|пересл|הועבר|إعادة توجيه|ส่งต่อ|转发|轉寄|轉發|転送|전달";

/** The colon, which may follow a count as in `Re[2]:` or `Re^2:`. */
const END = "\\.?( ?([[(]\\d+[\\])]|[*^]\\d+))?\\s*[:：]\\s*";

const PREFIXES = new RegExp(`^((${REPLY_WORDS}|${FORWARD_WORDS})${END})+`, "iu");
const REPLY = new RegExp(`^\\s*(\\[[^\\]]*\\]\\s*)*(${REPLY_WORDS})${END}`, "iu");
const FORWARD = new RegExp(`^(re: )?(${FORWARD_WORDS})${END}`, "iu");

/** Gateways put their own words before a prefix, and some programs append "(fwd)". */
const FORWARD_ANYWHERE = new RegExp(`(^|\\P{L})(${FORWARD_WORDS})${END}|\\(fwd\\)`, "iu");

/** Subject with a single prefix, however many the conversation has accumulated. */
export function prefixedSubject(prefix: string, subject: string | null): string {
  return `${prefix}: ${(subject ?? "").replace(PREFIXES, "").trim()}`;
}

/** True for a forward, and for a reply that has kept its prefix. */
export const isForwardSubject = (subject: string | null) => FORWARD.test(subject ?? "");

/** Mail clients mark up replies and forwards alike, and give both an In-Reply-To. Only the subject differs. */
export function isReply({ subject, inReplyTo }: Pick<Email, "subject" | "inReplyTo">): boolean {
  return REPLY.test(subject ?? "") || (!!inReplyTo?.length && !FORWARD_ANYWHERE.test(subject ?? ""));
}

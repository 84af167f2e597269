/** Orders of a list. The server sorts; the client only merges accounts and arranges the offline cache. */
import type { EmailSummary } from "../jmap/types.ts";

export type SortOrder = "newest" | "oldest" | "from" | "to" | "subject" | "size";

/** The `sort` of `Email/query` (RFC 8621 §4.4.2). Among equals, the newest comes first. */
export function sortOf(order: SortOrder = "newest") {
  const byDate = { property: "receivedAt", isAscending: order === "oldest" };
  return order === "newest" || order === "oldest"
    ? [byDate]
    : [{ property: order, isAscending: order !== "size" }, byDate];
}

const compareLetters = new Intl.Collator("en", { sensitivity: "base" }).compare;

/** Close to the server's keys, with the commonest of its subject prefixes. */
function keyOf(email: EmailSummary, order: SortOrder): string | number {
  if (order === "newest") return 0;
  if (order === "oldest") return email.receivedAt;
  if (order === "size") return -email.size;
  const text =
    order === "subject"
      ? email.subject?.replace(/^(\s|(re|fwd?|aw|wg|sv|vs|tr|rv|antw|odp) ?:|\[[^\]]*\])+/i, "")
      : email[order]?.[0]?.name || email[order]?.[0]?.email;
  return text ?? "";
}

export function compareEmails(a: EmailSummary, b: EmailSummary, order: SortOrder = "newest"): number {
  const [one, other] = [keyOf(a, order), keyOf(b, order)];
  const difference = typeof one === "number" ? one - Number(other) : compareLetters(one, String(other));
  return difference || b.receivedAt.localeCompare(a.receivedAt);
}

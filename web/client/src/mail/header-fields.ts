/** What a message's header says about its sender: whether it is authenticated, and how to unsubscribe. */
import type { EmailHeader } from "../jmap/types.ts";

/**
 * - `passed`: the domain in From is authenticated.
 * - `failed`: that domain publishes a DMARC policy, and the message fails it.
 * - `unproven`: neither SPF nor DKIM passed, for any domain.
 * - `inconclusive`: only another domain is authenticated, or DNS failed.
 * - `unchecked`: the message did not pass the server's checks: it was submitted, saved or imported.
 */
export type SenderVerdict = "passed" | "failed" | "unproven" | "inconclusive" | "unchecked";

/** Longer fields are read only this far. */
const FIELD_CHARS_MAX = 20_000;

/** `Received` as Mailrook writes it. The protocol of a signed-in client ends in `A`, and does not match. */
const OWN_RECEIVED = /^ from [^\r\n]*\r?\n\tby (\S+) with (?:E|UTF8)?(?:SMTP|LMTP)S? id /;

function isNamed(field: EmailHeader | undefined, name: string): field is EmailHeader {
  return field?.name.toLowerCase() === name;
}

/**
 * Results in the `Authentication-Results` field (RFC 8601) that the server added, each as its words. The server writes
 * it directly below its own `Received`, which is the first. A field anywhere else, or with another host's name,
 * came with the message.
 */
function ownResults(headers: EmailHeader[]): string[][] | null {
  const at = headers.findIndex((field) => isNamed(field, "received"));
  const [received, field] = [headers[at], headers[at + 1]];
  const host = OWN_RECEIVED.exec(received?.value ?? "")?.[1];
  if (!host || !isNamed(field, "authentication-results")) return null;
  // Quoted strings may repeat the sender's words.
  const text = field.value.slice(0, FIELD_CHARS_MAX).replace(/"[^"]*"/g, "");
  const [server = "", ...results] = text.toLowerCase().split(";");
  if (server.trim() !== host.toLowerCase()) return null;
  return results.map((result) => result.trim().split(/\s+/));
}

function property(result: string[] | undefined, name: string): string {
  return result?.find((word) => word.startsWith(`${name}=`))?.slice(name.length + 1) ?? "";
}

export function senderVerdict(headers: EmailHeader[] | undefined): SenderVerdict {
  if (!headers) return "inconclusive";
  const results = ownResults(headers);
  if (!results) return "unchecked";
  const dmarc = results.findLast(([outcome]) => outcome?.startsWith("dmarc="));
  if (dmarc?.[0] === "dmarc=pass") return "passed";
  if (dmarc?.[0] === "dmarc=fail") return "failed";
  const passes = results.filter(([outcome]) => outcome === "spf=pass" || outcome === "dkim=pass");
  const author = property(dmarc, "header.from");
  const domains = passes.map((result) => property(result, "header.d") || property(result, "smtp.mailfrom"));
  if (author && domains.some((domain) => domain === author || domain.endsWith(`.${author}`))) return "passed";
  const isTemporary = results.some(([outcome]) => outcome?.endsWith("=temperror"));
  return passes.length > 0 || isTemporary ? "inconclusive" : "unproven";
}

/** The first `https:` or `mailto:` URL in List-Unsubscribe (RFC 2369). */
export function unsubscribeLink(headers: EmailHeader[] | undefined): string | undefined {
  const field = headers?.find((header) => isNamed(header, "list-unsubscribe"));
  const text = field?.value.slice(0, FIELD_CHARS_MAX).replace(/\s/g, "") ?? "";
  const links = [...text.matchAll(/<((?:https:\/\/|mailto:)[^<>]+)>/gi)].map(([, link = ""]) => link);
  return links.find((link) => URL.canParse(link));
}

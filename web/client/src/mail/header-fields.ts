/** What a message's header says about its sender: whether it is authenticated or sends spam, and how to unsubscribe. */
import type { Email, EmailHeader } from "../jmap/types.ts";

/**
 * - `passed`: the domain in From is authenticated, or a signed-in user has sent the message from that address.
 * - `failed`: that domain publishes a DMARC policy, and the message fails it.
 * - `unproven`: neither SPF nor DKIM passed for any domain, or the results are about another author.
 * - `inconclusive`: only another domain is authenticated, or DNS or the filter failed.
 * - `unchecked`: the message did not pass the server's checks: it came from a trusted network, or was saved or imported.
 */
export type SenderVerdict = "passed" | "failed" | "unproven" | "inconclusive" | "unchecked";

/** Longer fields are read only this far. */
const FIELD_CHARS_MAX = 20_000;

/** `Received` as Mailrook writes it. The protocol of a signed-in client ends in `A`, and does not match. */
const OWN_RECEIVED = /^ from [^\r\n]*\r?\n\tby (\S+) with (?:E|UTF8)?(?:SMTP|LMTP)S? id /;

/** The same field for a signed-in client. */
const OWN_SUBMISSION = /^ from [^\r\n]*\r?\n\tby \S+ with (?:E|UTF8)SMTPS?A id /;

function isNamed(field: EmailHeader | undefined, name: string): field is EmailHeader {
  return field?.name.toLowerCase() === name;
}

/**
 * The server's name and the field directly below its own `Received`, which is the first. The filter writes there;
 * a field anywhere else came with the message.
 */
function filterField(headers: EmailHeader[]): { host: string; field: EmailHeader | undefined } {
  const at = headers.findIndex((field) => isNamed(field, "received"));
  const host = OWN_RECEIVED.exec(headers[at]?.value ?? "")?.[1] ?? "";
  return { host, field: host ? headers[at + 1] : undefined };
}

/** True if a signed-in user submitted the message with `author` as its envelope sender, which must be the user's. */
function isSubmittedBy(headers: EmailHeader[], author: string): boolean {
  const at = headers.findIndex((field) => isNamed(field, "received"));
  if (!OWN_SUBMISSION.test(headers[at]?.value ?? "")) return false;
  const returnPath = headers.slice(0, at).find((field) => isNamed(field, "return-path"));
  return author !== "" && returnPath?.value.trim().toLowerCase() === `<${author.toLowerCase()}>`;
}

/** Results in an `Authentication-Results` field (RFC 8601), each as its words. Null unless `host` wrote it. */
function resultsOf(field: EmailHeader | undefined, host: string): string[][] | null {
  if (!isNamed(field, "authentication-results")) return null;
  // Quoted strings may repeat the sender's words.
  const text = field.value.slice(0, FIELD_CHARS_MAX).replace(/"[^"]*"/g, "");
  const [server = "", ...results] = text.toLowerCase().split(";");
  if (server.trim() !== host.toLowerCase()) return null;
  return results.map((result) => result.trim().split(/\s+/));
}

function property(result: string[] | undefined, name: string): string {
  return result?.find((word) => word.startsWith(`${name}=`))?.slice(name.length + 1) ?? "";
}

/** The domain of an address as the server writes it: in lower case, with A-labels. Null if it is no domain. */
function asciiDomain(address: string): string | null {
  const domain = address.slice(address.lastIndexOf("@") + 1);
  const url = `https://${domain}`;
  return !/[\s/\\?#:%]/.test(domain) && URL.canParse(url) ? new URL(url).hostname : null;
}

/** The verdict on the first address in From, which is the one that is displayed. */
export function senderVerdict({ headers, from }: Pick<Email, "headers" | "from">): SenderVerdict {
  if (!headers) return "inconclusive";
  if (isSubmittedBy(headers, from?.[0]?.email ?? "")) return "passed";
  const { host, field } = filterField(headers);
  const results = resultsOf(field, host);
  // A filter that has failed writes only its status.
  if (!results) return isNamed(field, "x-spam-status") ? "inconclusive" : "unchecked";
  const dmarc = results.findLast(([outcome]) => outcome?.startsWith("dmarc="));
  if (dmarc?.[0] === "dmarc=fail") return "failed";
  // The server reports on one domain, but a malformed From can name the forger's own beside the displayed one.
  const author = property(dmarc, "header.from");
  if (author && author !== asciiDomain(from?.[0]?.email ?? "")) return "unproven";
  if (author && dmarc?.[0] === "dmarc=pass") return "passed";
  const passes = results.filter(([outcome]) => outcome === "spf=pass" || outcome === "dkim=pass");
  const domains = passes.map((result) => property(result, "header.d") || property(result, "smtp.mailfrom"));
  if (author && domains.some((domain) => domain === author || domain.endsWith(`.${author}`))) return "passed";
  const isTemporary = results.some(([outcome]) => outcome?.endsWith("=temperror"));
  return passes.length > 0 || isTemporary ? "inconclusive" : "unproven";
}

/** The server's own `X-Spam-Status`, which directly follows its authentication results. */
export function ownSpamStatus(headers: EmailHeader[]): string | null {
  const { host, field } = filterField(headers);
  const status = field && resultsOf(field, host) ? headers[headers.indexOf(field) + 1] : undefined;
  return isNamed(status, "x-spam-status") ? status.value.slice(0, FIELD_CHARS_MAX) : null;
}

/** Decodes the ASCII in encoded words (RFC 2047), which some senders use even for URLs. */
function decodeWords(text: string): string {
  return text.replace(/=\?[\w*-]+\?([bq])\?([^?\s]*)\?=/gi, (word, encoding: string, encoded: string) => {
    if (encoding.toLowerCase() === "q") {
      return encoded.replace(/=([\da-f]{2})/gi, (_, hex: string) => String.fromCharCode(Number.parseInt(hex, 16)));
    }
    try {
      return atob(encoded);
    } catch {
      return word;
    }
  });
}

/** The first `https:` or `mailto:` URL in List-Unsubscribe (RFC 2369). */
export function unsubscribeLink(headers: EmailHeader[] | undefined): string | undefined {
  const field = headers?.find((header) => isNamed(header, "list-unsubscribe"));
  const text = decodeWords(field?.value.slice(0, FIELD_CHARS_MAX) ?? "").replace(/\s/g, "");
  const links = [...text.matchAll(/<((?:https:\/\/|mailto:)[^<>]+)>/gi)].map(([, link = ""]) => link);
  return links.find((link) => URL.canParse(link));
}

/** True if the message asks for one-click unsubscribing (RFC 8058), and had a valid DKIM signature when it arrived. */
export function offersOneClick(headers: EmailHeader[] = []): boolean {
  const compactValue = (name: string) => {
    const value = headers.find((header) => isNamed(header, name))?.value ?? "";
    return decodeWords(value.slice(0, FIELD_CHARS_MAX)).replace(/\s/g, "").toLowerCase();
  };
  const { host, field } = filterField(headers);
  return (
    compactValue("list-unsubscribe-post") === "list-unsubscribe=one-click" &&
    compactValue("list-unsubscribe").includes("<https://") &&
    (resultsOf(field, host) ?? []).some(([outcome]) => outcome === "dkim=pass")
  );
}

/** Parsing and display of names and addresses. */
import type { EmailAddress } from "../jmap/types.ts";

export function displayName(address: EmailAddress): string {
  return address.name?.trim() || address.email;
}

/** Short form of a name, for narrow rows. */
export function shortName(address: EmailAddress): string {
  const name = address.name?.trim();
  if (!name) return address.email.split("@")[0] ?? address.email;
  // Directories write "Winter, Anna".
  const given = name.includes(",") ? name.split(",")[1]?.trim() : name;
  return (given || name).split(/\s+/)[0] ?? name;
}

export function isSameAddress(one: EmailAddress, other: EmailAddress): boolean {
  return one.email.toLowerCase() === other.email.toLowerCase();
}

export function withoutDuplicates(addresses: EmailAddress[], excluded: EmailAddress[] = []): EmailAddress[] {
  const kept: EmailAddress[] = [];
  for (const address of addresses) {
    if (![...kept, ...excluded].some((other) => isSameAddress(other, address))) kept.push(address);
  }
  return kept;
}

/** Only catches typos; the server does the real validation. */
export function isAddress(text: string): boolean {
  return /^[^\s@<>,;]+@[^\s@<>,;]+$/.test(text);
}

/** Addresses in a pasted or typed list: `Anna <anna@example.org>, ben@example.org`. */
export function parseAddresses(text: string): EmailAddress[] {
  const parts = text.match(/(?:"[^"]*"|[^,;\n"])+/g) ?? [];
  return parts.flatMap((part) => {
    const [, name, email] = /^\s*(.*?)\s*<([^<>]+)>\s*$/.exec(part) ?? [];
    if (email) return [{ name: name?.replace(/^"(.*)"$/, "$1") || null, email: email.trim() }];
    return part.trim() ? [{ name: null, email: part.trim() }] : [];
  });
}

export interface MailtoLink {
  to: EmailAddress[];
  cc: EmailAddress[];
  subject: string;
  body: string;
}

/** Parses a `mailto:` link (RFC 6068). A plus sign is literal there, not a space as in forms. */
export function parseMailto(link: string): MailtoLink {
  const { pathname, searchParams } = new URL(link.replaceAll("+", "%2B"));
  const fields = new Map([...searchParams].map(([name, value]) => [name.toLowerCase(), value]));
  // `URLSearchParams` keeps a stray percent sign, where `decodeURIComponent` would throw.
  const receivers = new URLSearchParams(`to=${pathname.replaceAll("&", "%26")}`).get("to") ?? "";
  return {
    to: [...parseAddresses(receivers), ...parseAddresses(fields.get("to") ?? "")],
    cc: parseAddresses(fields.get("cc") ?? ""),
    subject: fields.get("subject") ?? "",
    body: fields.get("body") ?? "",
  };
}

export function formatAddress({ name, email }: EmailAddress): string {
  if (!name) return email;
  return /[,;<>"]/.test(name) ? `"${name.replaceAll('"', "")}" <${email}>` : `${name} <${email}>`;
}

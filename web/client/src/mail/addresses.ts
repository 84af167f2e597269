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
  const known = new Set(excluded.map(({ email }) => email.toLowerCase()));
  return addresses.filter(({ email }) => !known.has(email.toLowerCase()) && known.add(email.toLowerCase()));
}

/** Text without case and accents, for searching. */
export function foldText(text: string): string {
  return text.normalize("NFKD").replace(/\p{M}/gu, "").toLowerCase().replaceAll("ß", "ss");
}

/** Only catches typos; the server does the real validation. */
export function isAddress(text: string): boolean {
  return /^[^\s@<>,;]+@[^\s@<>,;]+$/.test(text);
}

/** Also refuses a stray dot (RFC 5321 §4.1.2), which must not keep a list from being split into addresses. */
export function isRecipient(text: string): boolean {
  return isAddress(text) && !/(^|[.@])([.@]|$)/.test(text.replace(/^".*"@/, "quoted@"));
}

/** Invisible characters that come with copied text. Joiners are not among them, because some scripts need those. */
const INVISIBLE = /[\u00ad\u200b\u2060\p{Bidi_Control}]/gu;

/** A quoted name, an address in brackets, a comment, a separator, or a word. */
const TOKEN = /"[^"]*"|<[^<>]*>|\([^()]*\)|[,;]|[^\s,;<"]+/g;

const bareAddress = (word: string) =>
  word
    .replace(INVISIBLE, "")
    .trim()
    .replace(/^'(.*)'$|^mailto:/i, "$1");

/** Text that belongs to no address is returned as an invalid one, so that the user sees it. */
function parseLine(line: string): EmailAddress[] {
  const found: EmailAddress[] = [];
  let words: string[] = [];
  const takeWords = () => {
    const text = words.join(" ").replaceAll(" ,", ",");
    words = [];
    return text.replace(/^[, ]+|,$/g, "");
  };
  const flush = () => {
    for (const part of takeWords().split(",")) if (part.trim()) found.push({ name: null, email: part.trim() });
  };
  const tokens = line.match(TOKEN) ?? [];
  for (const [index, token] of tokens.entries()) {
    const last = found.at(-1);
    const next = tokens[index + 1];
    // Some programs repeat the address in its name.
    if (next === `<${bareAddress(token.replace(/^\((.*)\)$/, "$1"))}>`) continue;
    const isName = next?.startsWith("<") || token.startsWith('"');
    const isComment = /^\(.*\)$/.test(token);
    if (token.startsWith("<") || (isComment && !isName && words.length > 0 && isAddress(token))) {
      const name = takeWords().replace(/^(["'])(.*)\1$/, "$2");
      found.push({ name: name || null, email: bareAddress(token.slice(1, -1)) });
    } else if (token === ";") flush();
    else if (isComment && last && words.length === 0) last.name ??= token.slice(1, -1);
    else if (!isName && isAddress(token)) {
      flush();
      found.push({ name: null, email: bareAddress(token) });
    } else words.push(token);
  }
  flush();
  return found;
}

/** In a spreadsheet's row with one address, the first cells without digits are the name. */
function parseRow(row: string): EmailAddress[] {
  const cells = row.split("\t").map((cell) => cell.trim());
  if (cells.length === 1 || !row.includes("@")) return parseLine(row);
  const addresses = cells.filter((cell) => cell.includes("@")).flatMap(parseLine);
  const names = cells.filter((cell) => cell && !/[@\d]/.test(cell));
  const name = (addresses.length === 1 && names.slice(0, 2).join(" ")) || null;
  return addresses.map((address) => ({ ...address, name: address.name ?? name }));
}

/** Heading of a column of addresses. Any other first line may be a recipient whose address is missing or mistyped. */
const ADDRESS_HEADING = /\b(e?mails?|(e?mail)?add?ress(es?|en)?|courriels?|correos?)\b/i;

/** Addresses in a typed or pasted list, as mail programs and spreadsheets write it. */
export function parseAddresses(text: string): EmailAddress[] {
  const rows = text.split(/[\r\n]+/).filter((row) => row.trim());
  const [first = "", ...others] = rows;
  const isHeading = !/[@.]/.test(first) && ADDRESS_HEADING.test(first) && others.some((row) => row.includes("@"));
  return (isHeading ? others : rows).flatMap(parseRow);
}

/** URL for what a user has typed as the target of a link; null if it is none that mail should link to. */
export function linkTarget(typed: string): string | null {
  if (/^\+[\d ()/-]{5,}$/.test(typed)) return `tel:${typed.replace(/[^+\d]/g, "")}`;
  if (isAddress(typed) && !/[:/]/.test(typed)) return `mailto:${typed}`;
  const url = /^[^\s:/]+\.[^\s:/]+(:\d+)?([/?#]|$)/.test(typed) ? `https://${typed}` : typed;
  return /^(https?:\/\/|mailto:|tel:)./i.test(url) && URL.canParse(url) ? url : null;
}

export interface MailtoLink {
  to: EmailAddress[];
  cc: EmailAddress[];
  bcc: EmailAddress[];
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
    bcc: parseAddresses(fields.get("bcc") ?? ""),
    subject: fields.get("subject") ?? "",
    body: fields.get("body") ?? "",
  };
}

export function formatAddress({ name, email }: EmailAddress): string {
  if (!name) return email;
  return /[,;<>"@]/.test(name) ? `"${name.replaceAll('"', "")}" <${email}>` : `${name} <${email}>`;
}

/** Drafts of new messages, replies and forwards, and their JMAP representation. */
import type { BodyPart, Email, EmailAddress, Id, Identity } from "../jmap/types.ts";
import { formatAddress, isRecipient, isSameAddress, withoutDuplicates } from "./addresses.ts";
import { mentionsAttachment } from "./attachment-phrases.ts";
import { fileName } from "./file-names.ts";
import { toFlowed } from "./flowed-writer.ts";
import { isForwardSubject, prefixedSubject } from "./subject-prefixes.ts";

export interface Attachment {
  blobId: Id;
  name: string;
  type: string;
  size: number;
  charset?: string;
  /** Set for inline images. */
  cid: string | null;
  /** Set for an image that became a file when the draft was converted to plain text. */
  wasInline?: boolean;
  /** Set for an unpacked file until it is uploaded. */
  content?: Blob;
}

/** Image in the editor that is sent as a separate MIME part. */
export interface Picture {
  cid: string;
  name: string;
  /** A `data:` URL in base64. */
  data: string;
}

/** The outgoing body, as HTML and plain text. */
export interface SentText {
  html: string;
  text: string;
  pictures: Picture[];
}

export interface Draft {
  /** Null if the user may not send from the draft's address. */
  identityId: Id | null;
  from: EmailAddress | null;
  replyTo: EmailAddress[] | null;
  /** Other fields that another client has set, as JMAP header properties (RFC 8621 §4.1.3). */
  headers: Record<string, string[]>;
  to: EmailAddress[];
  cc: EmailAddress[];
  bcc: EmailAddress[];
  subject: string;
  /** The editor's HTML, with images embedded. */
  html: string;
  /** The text in plain-text mode, where `html` is not sent; otherwise null. */
  text: string | null;
  /** The folded quotation, which is sent below the editor's text. */
  quote: { html: string; sent: SentText } | null;
  /** True if the quoted or reopened message had styles that cannot be sent, such as background pictures. */
  hasOmissions?: boolean;
  /** Set until the content of `origin` is loaded. */
  pendingQuote: "reply" | "forward" | "forwardAttached" | null;
  attachments: Attachment[];
  inReplyTo: string[] | null;
  references: string[] | null;
  /** The email that this replies to or forwards, and the keyword to set on it. */
  origin: { id: Id; keyword: "$answered" | "$forwarded" } | null;
  /** The conversation that this answers. */
  threadId: Id | null;
  /** The shared account that holds `origin` and `threadId`. The draft itself is always in the user's own. */
  sharedAccountId?: Id;
  /** The template that "Save as template" replaces. */
  templateId?: Id;
}

export function senderOf(identity: Identity | undefined): Pick<Draft, "identityId" | "from" | "replyTo"> {
  const from = identity ? { name: identity.name || null, email: identity.email } : null;
  return { identityId: identity?.id ?? null, from, replyTo: identity?.replyTo ?? null };
}

/** The address in lower case, without a `+detail` (RFC 5233 §1). */
export function withoutDetail(address: string): string {
  return address.toLowerCase().replace(/\+[^@]*@/, "@");
}

export function emptyDraft(identity: Identity | undefined): Draft {
  return {
    ...senderOf(identity),
    headers: {},
    to: [],
    cc: [],
    bcc: identity?.bcc ?? [],
    subject: "",
    html: `<div><br></div>${signatureHtml(identity)}`,
    text: null,
    quote: null,
    pendingQuote: null,
    attachments: [],
    inReplyTo: null,
    references: null,
    origin: null,
    threadId: null,
  };
}

export function escapeHtml(text: string): string {
  const entities: Record<string, string> = { "&": "&amp;", "<": "&lt;", ">": "&gt;", '"': "&quot;" };
  return text.replace(/[&<>"]/g, (character) => entities[character] ?? character);
}

/** Converts one line to HTML, preserving white space that would otherwise collapse. */
function lineToHtml(line: string): string {
  return escapeHtml(line)
    .replace(/^ | (?=[ \t]|$)|(?<=\t) /g, "&nbsp;")
    .replace(/\t+/g, '<span style="white-space:pre">$&</span>');
}

export function textToHtml(text: string): string {
  const lines = text.replace(/\r\n?/g, "\n").split("\n");
  return lines.map((line) => `<div>${lineToHtml(line) || "<br>"}</div>`).join("");
}

export function signatureHtml(identity: Identity | undefined): string {
  if (!identity) return "";
  const html = identity.htmlSignature || textToHtml(identity.textSignature).replace(/^<div><br><\/div>$/, "");
  return html && `<div><br></div><div data-signature>${html}</div>`;
}

/**
 * The identity that sent a message in the Sent mailbox, or that of the shared account's `owner`, or the one that the
 * message was sent to, or else the first. Elsewhere the author may be a colleague whose address was granted to the user.
 */
export function identityFor(email: Email, identities: Identity[], isInSent: boolean, owner = ""): Identity | undefined {
  const among = (addresses: EmailAddress[]) =>
    identities.find((identity) => addresses.some((address) => isSameAddress(address, identity)));
  const author = isInSent ? among(email.from ?? []) : undefined;
  const team = among([{ name: null, email: owner }]);
  return author ?? team ?? among([...(email.to ?? []), ...(email.cc ?? []), ...(email.bcc ?? [])]) ?? identities[0];
}

/** The editor's text, followed by the folded quotation. */
export function withQuote(own: SentText, { quote }: Draft): SentText {
  if (!quote) return own;
  const { html, text, pictures } = quote.sent;
  const above = own.text.trim() && `${own.text.trimEnd()}\n\n`;
  return { html: own.html + html, text: above + text, pictures: [...own.pictures, ...pictures] };
}

export function replyTo(email: Email, toAll: boolean, identities: Identity[], isInSent = false, owner = ""): Draft {
  const identity = identityFor(email, identities, isInSent, owner);
  const draft = emptyDraft(identity);
  const sender = email.replyTo?.length ? email.replyTo : (email.from ?? []);
  // A reply to one's own message goes to its original recipients. Only the first identity is the user's alone: others
  // may be granted addresses of colleagues, so mail from them counts as one's own only in the Sent mailbox.
  // A team answers a member who wrote to it like anyone else.
  const isToTeam =
    identity?.email.toLowerCase() === owner.toLowerCase() && email.to?.some((to) => isSameAddress(to, identity));
  const authors = isInSent ? identities : identities.slice(0, isToTeam ? 0 : 1);
  const isAuthor = (address: EmailAddress) =>
    authors.some((own) => withoutDetail(own.email) === withoutDetail(address.email));
  // A web form sends from and to the user's own address, and names the visitor in Reply-To.
  const isOwn = sender.some(isAuthor) || (email.from?.some(isAuthor) && (isInSent || !email.to?.some(isAuthor)));
  const to = isOwn ? (email.to ?? []) : sender;
  const others = isOwn ? (email.cc ?? []) : [...(email.to ?? []), ...(email.cc ?? [])];
  const writers = identities.filter((own, index) => index === 0 || own === identity);
  const withoutOwn = others.filter((address) => !writers.some((own) => isSameAddress(own, address)));
  return {
    ...draft,
    to: withoutDuplicates(to),
    cc: toAll ? withoutDuplicates(withoutOwn, to) : [],
    // Shows that this goes to the recipients of the user's forward, not to the original's author.
    subject: prefixedSubject(isOwn && isForwardSubject(email.subject) ? "Re: Fwd" : "Re", email.subject),
    pendingQuote: "reply",
    inReplyTo: email.messageId,
    references: [...(email.references ?? []), ...(email.messageId ?? [])],
    origin: { id: email.id, keyword: "$answered" },
    threadId: email.threadId,
  };
}

export function newCid(): string {
  return `${crypto.randomUUID()}@mailrook`;
}

const LOGO_PREFIX = "logo-";

/** Content-ID for a picture in a signature. */
export function newLogoCid(): string {
  return LOGO_PREFIX + newCid();
}

export function isLogo(cid: string | null | undefined): boolean {
  return cid?.startsWith(LOGO_PREFIX) ?? false;
}

export function fileOf({ name, data }: Picture): File {
  const bytes = Uint8Array.from(atob(data.slice(data.indexOf(",") + 1)), (character) => character.charCodeAt(0));
  return new File([bytes], name, { type: data.slice("data:".length, data.indexOf(";")) });
}

export function attachmentOf(part: BodyPart, cid: string | null): Attachment {
  const { blobId, size, charset, content } = part;
  // An invalid type is reported as text/plain (RFC 2045 §5.2), whose line ends the recipient's client may convert.
  const isInvalid = part.type === "text/plain" && !/text\s*\/\s*plain/i.test(part["header:Content-Type"] ?? part.type);
  const type = isInvalid ? "application/octet-stream" : part.type;
  // JMAP reports us-ascii also for a text that names no charset (RFC 8621 §4.1.4).
  const hasCharset = charset && charset.toLowerCase() !== "us-ascii";
  const optional = { ...(hasCharset && { charset }), ...(content && { content }) };
  return { blobId: blobId ?? "", name: fileName(part), type, size, cid, ...optional };
}

export function forward(email: Email, identities: Identity[], isInSent = false, owner = ""): Draft {
  const draft = emptyDraft(identityFor(email, identities, isInSent, owner));
  return {
    ...draft,
    subject: prefixedSubject("Fwd", email.subject),
    pendingQuote: "forward",
    references: [...(email.references ?? []), ...(email.messageId ?? [])],
    origin: { id: email.id, keyword: "$forwarded" },
    threadId: email.threadId,
  };
}

/** Fields that are not copied from a saved draft. */
const REPLACED_FIELDS = [
  // Written anew at each save.
  /^(from|sender|reply-to|to|cc|bcc|subject|date|message-id|in-reply-to|references|mime-version|content-.*)$/i,
  // True only of the earlier version.
  /^(received(-spf)?|return-path|delivered-to|x-original-to|authentication-results|dkim-signature|(arc|resent|autocrypt|x-spam).*|user-agent|x-mailer)$/i,
  // Notes of a client or a store to itself, which recipients must not see.
  /^(fcc|(x-)?status|x-(identity-key|account-key|draft-info|unsent|uid|keywords|sender)|x-(mozilla|apple|uniform|universally|evolution|kmail|k9mail|mutt|ms-exchange)-.*)$/i,
];

function keptHeaders({ headers = [] }: Email): Draft["headers"] {
  const kept: Draft["headers"] = {};
  for (const { name, value } of headers) {
    if (REPLACED_FIELDS.some((pattern) => pattern.test(name))) continue;
    // Only one property may set a field, however its name is spelt.
    const first = headers.find((other) => other.name.toLowerCase() === name.toLowerCase());
    const property = `header:${first?.name}:all`;
    kept[property] = [...(kept[property] ?? []), value.replace(/\r?\n[ \t]/g, " ")];
  }
  return kept;
}

/** Stands in for an incomplete address, which a header field can hold only as a name (RFC 2606 §2). */
const INCOMPLETE = "incomplete@address.invalid";

function savedRecipient(address: EmailAddress): EmailAddress {
  return isRecipient(address.email) ? address : { name: formatAddress(address), email: INCOMPLETE };
}

function typedRecipient(address: EmailAddress): EmailAddress {
  return address.email === INCOMPLETE ? { name: null, email: address.name ?? "" } : address;
}

/** Converts a saved draft for further editing. */
export function continued(email: Email, html: string, attachments: Attachment[], identities: Identity[]): Draft {
  const from = email.from?.[0];
  const withAddress = (address: string) => identities.find((own) => own.email.toLowerCase() === address);
  const identity = from
    ? (withAddress(from.email.toLowerCase()) ?? withAddress(withoutDetail(from.email)))
    : identities[0];
  return {
    ...emptyDraft(identity),
    ...(from && { from }),
    replyTo: email.replyTo,
    headers: keptHeaders(email),
    to: email.to?.map(typedRecipient) ?? [],
    cc: email.cc?.map(typedRecipient) ?? [],
    bcc: email.bcc?.map(typedRecipient) ?? [],
    subject: email.subject ?? "",
    html,
    attachments,
    inReplyTo: email.inReplyTo,
    references: email.references,
    threadId: email.inReplyTo ? email.threadId : null,
  };
}

/** Date with the offset of the writer's time zone (RFC 8620 §1.4). */
export function localDate(date: Date): string {
  const minutes = -date.getTimezoneOffset();
  const local = new Date(date.getTime() + minutes * 60_000).toISOString().slice(0, 19);
  const offset = new Date(Math.abs(minutes) * 60_000).toISOString().slice(11, 16);
  return `${local}${minutes < 0 ? "-" : "+"}${offset}`;
}

/** Text in canonical form (RFC 2046 §4.1.1). Once it is in base64, nothing converts its line ends. */
export function withCrlf(text: string): string {
  return text.replace(/\r?\n/g, "\r\n");
}

function bodyOf({ text }: Draft, sent: SentText): object {
  if (text === null) {
    return {
      textBody: [{ partId: "text", type: "text/plain" }],
      htmlBody: [{ partId: "html", type: "text/html" }],
      bodyValues: { text: { value: withCrlf(sent.text) }, html: { value: withCrlf(sent.html) } },
    };
  }
  const lines = text.endsWith("\n") ? text : `${text}\n`;
  const flowed = toFlowed(lines);
  // Mailrook accepts parameters in `type`; see docs/reference/jmap.md.
  const type = flowed ? "text/plain; format=flowed" : "text/plain";
  return { textBody: [{ partId: "text", type }], bodyValues: { text: { value: withCrlf(flowed ?? lines) } } };
}

/** The Email object that creates a draft (RFC 8621 §4.6). */
export function emailOf(draft: Draft, sent: SentText, mailboxId: Id, date = new Date()): object {
  const orNull = (addresses: EmailAddress[]) => (addresses.length > 0 ? addresses.map(savedRecipient) : null);
  return {
    mailboxIds: { [mailboxId]: true },
    keywords: { $draft: true, $seen: true },
    ...draft.headers,
    from: draft.from && [draft.from],
    replyTo: draft.replyTo,
    to: orNull(draft.to),
    cc: orNull(draft.cc),
    bcc: orNull(draft.bcc),
    subject: draft.subject,
    sentAt: localDate(date),
    inReplyTo: draft.inReplyTo,
    references: draft.references?.length ? draft.references : null,
    ...bodyOf(draft, sent),
    attachments: draft.attachments.map(({ blobId, name, type, charset, cid }) => ({
      blobId,
      type,
      charset,
      name: name || null,
      cid,
      disposition: cid ? "inline" : "attachment",
    })),
  };
}

/** The line above forwarded text, in any language. */
const FORWARD_HEADING = /^-{5,} .* -{5,}$/m;

/** True if the user's own words mention an attachment and there is none. Quotes and the signature do not count. */
export function isAttachmentForgotten(draft: Draft, text: string, signature = ""): boolean {
  const [written = ""] = text.split(FORWARD_HEADING, 1);
  const own = written.replace(/^>.*$/gm, "").replace(signature.trim(), "");
  // The subject of a reply or a forward is someone else's.
  const subject = draft.origin || draft.references?.length ? "" : draft.subject;
  return draft.attachments.length === 0 && mentionsAttachment(`${subject}\n${own}`);
}

/** True if the message has no subject, no file, and no text but the signature. */
export function isBlank(draft: Draft, text: string, signature = ""): boolean {
  const letters = (words: string) => words.replace(/\s/g, "");
  return !draft.subject.trim() && draft.attachments.length === 0 && ["", letters(signature)].includes(letters(text));
}

/** Plain text with one sender's signature replaced by another's. */
export function withSignature(text: string, before: string, after: string): string {
  // The signature stands above the quote and the line that introduces it, or above forwarded text.
  const at = text.search(/^(.*\n>|-{5,} .* -{5,}$)/m);
  const old = `\n${before.trim()}\n`;
  if (before.trim()) {
    // The user may have typed the same name above it.
    const above = text.lastIndexOf(old, at < 0 ? text.length : at);
    const start = above < 0 ? text.indexOf(old) : above;
    return start < 0
      ? text
      : `${text.slice(0, start)}${after.trim() && `\n${after.trim()}`}\n${text.slice(start + old.length)}`;
  }
  if (!after.trim()) return text;
  return at < 0 ? `${text}\n\n${after.trim()}\n` : `${text.slice(0, at)}${after.trim()}\n\n${text.slice(at)}`;
}

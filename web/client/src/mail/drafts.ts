/** Messages that are being written: new, as answers, and forwarded ones; and how JMAP takes them. */
import type { BodyPart, Email, EmailAddress, Id, Identity } from "../jmap/types.ts";
import { isSameAddress, withoutDuplicates } from "./addresses.ts";

export interface Attachment {
  blobId: Id;
  name: string;
  type: string;
  size: number;
  /** Set if the text shows it. */
  cid: string | null;
}

/** The text as it is sent, in both forms. */
export interface SentText {
  html: string;
  text: string;
}

export interface Draft {
  identityId: Id | null;
  to: EmailAddress[];
  cc: EmailAddress[];
  bcc: EmailAddress[];
  subject: string;
  /** As the editor has it: with its pictures in it. */
  html: string;
  attachments: Attachment[];
  inReplyTo: string[] | null;
  references: string[] | null;
  /** The email that this answers or forwards, and the keyword that says so. */
  origin: { id: Id; keyword: "$answered" | "$forwarded" } | null;
}

/** Text of a message in one of its two forms; empty if it has none in that form. */
export function bodyText(email: Email, type: "text/plain" | "text/html"): string {
  const parts = type === "text/html" ? email.htmlBody : email.textBody;
  const texts = parts
    .filter((part) => part.type === type)
    .map((part) => email.bodyValues[part.partId ?? ""]?.value ?? "");
  return texts.join("\n");
}

export function emptyDraft(identity: Identity | undefined): Draft {
  return {
    identityId: identity?.id ?? null,
    to: [],
    cc: [],
    bcc: identity?.bcc ?? [],
    subject: "",
    html: `<div><br></div>${signatureHtml(identity)}`,
    attachments: [],
    inReplyTo: null,
    references: null,
    origin: null,
  };
}

export function escapeHtml(text: string): string {
  const entities: Record<string, string> = { "&": "&amp;", "<": "&lt;", ">": "&gt;", '"': "&quot;" };
  return text.replace(/[&<>"]/g, (character) => entities[character] ?? character);
}

export function textToHtml(text: string): string {
  const lines = text.replace(/\r\n?/g, "\n").split("\n");
  return lines.map((line) => `<div>${escapeHtml(line) || "<br>"}</div>`).join("");
}

export function signatureHtml(identity: Identity | undefined): string {
  if (!identity) return "";
  const html = identity.htmlSignature || textToHtml(identity.textSignature).replace(/^<div><br><\/div>$/, "");
  return html && `<div><br></div><div data-signature>${html}</div>`;
}

/** The identity that a message was sent to, or else the first. */
export function identityFor(email: Email, identities: Identity[]): Identity | undefined {
  const recipients = [...(email.to ?? []), ...(email.cc ?? []), ...(email.bcc ?? []), ...(email.from ?? [])];
  const received = identities.find((identity) => recipients.some((recipient) => isSameAddress(recipient, identity)));
  return received ?? identities[0];
}

/** Subject with one prefix, however many the conversation has gathered. */
export function prefixedSubject(prefix: string, subject: string | null): string {
  const bare = (subject ?? "").replace(/^((re|aw|fwd?|wg|sv|antw)(\[\d+\])?\s*:\s*)+/i, "").trim();
  return `${prefix}: ${bare}`;
}

export interface Quotation {
  introduction: string;
  html: string;
}

function quoted({ introduction, html }: Quotation): string {
  return `<div>${escapeHtml(introduction)}</div><blockquote type="cite">${html}</blockquote>`;
}

export function replyTo(email: Email, toAll: boolean, identities: Identity[], quotation: Quotation): Draft {
  const identity = identityFor(email, identities);
  const draft = emptyDraft(identity);
  const sender = email.replyTo?.length ? email.replyTo : (email.from ?? []);
  // An answer to one's own message goes on to those who had it.
  const isOwn = sender.some((address) => identities.some((own) => isSameAddress(own, address)));
  const to = isOwn ? (email.to ?? []) : sender;
  const others = isOwn ? (email.cc ?? []) : [...(email.to ?? []), ...(email.cc ?? [])];
  const withoutOwn = others.filter((address) => !identities.some((own) => isSameAddress(own, address)));
  return {
    ...draft,
    to: withoutDuplicates(to),
    cc: toAll ? withoutDuplicates(withoutOwn, to) : [],
    subject: prefixedSubject("Re", email.subject),
    html: `${draft.html}<div><br></div>${quoted(quotation)}`,
    inReplyTo: email.messageId,
    references: [...(email.references ?? []), ...(email.messageId ?? [])],
    origin: { id: email.id, keyword: "$answered" },
  };
}

export function attachmentsOf(parts: BodyPart[]): Attachment[] {
  return parts.flatMap(({ blobId, name, type, size, disposition, cid }) =>
    blobId ? [{ blobId, name: name ?? "", type, size, cid: disposition === "inline" ? cid : null }] : [],
  );
}

export function forward(email: Email, identities: Identity[], quotation: Quotation): Draft {
  const draft = emptyDraft(identityFor(email, identities));
  return {
    ...draft,
    subject: prefixedSubject("Fwd", email.subject),
    html: `${draft.html}<div><br></div><div>${quotation.introduction}</div><div><br></div>${quotation.html}`,
    attachments: attachmentsOf(email.attachments),
    references: [...(email.references ?? []), ...(email.messageId ?? [])],
    origin: { id: email.id, keyword: "$forwarded" },
  };
}

/** A saved draft, to be written on. */
export function continued(email: Email, html: string, identities: Identity[]): Draft {
  const sender = email.from?.[0];
  const identity = identities.find((own) => sender && isSameAddress(own, sender)) ?? identities[0];
  return {
    ...emptyDraft(identity),
    to: email.to ?? [],
    cc: email.cc ?? [],
    bcc: email.bcc ?? [],
    subject: email.subject ?? "",
    html,
    attachments: attachmentsOf(email.attachments),
    inReplyTo: email.inReplyTo,
    references: email.references,
  };
}

/** The Email object that creates a draft (RFC 8621 §4.6). */
export function emailOf(draft: Draft, sent: SentText, identity: Identity | undefined, mailboxId: Id): object {
  const orNull = (addresses: EmailAddress[]) => (addresses.length > 0 ? addresses : null);
  return {
    mailboxIds: { [mailboxId]: true },
    keywords: { $draft: true, $seen: true },
    from: identity ? [{ name: identity.name || null, email: identity.email }] : null,
    replyTo: identity?.replyTo ?? null,
    to: orNull(draft.to),
    cc: orNull(draft.cc),
    bcc: orNull(draft.bcc),
    subject: draft.subject,
    inReplyTo: draft.inReplyTo,
    references: draft.references?.length ? draft.references : null,
    textBody: [{ partId: "text", type: "text/plain" }],
    htmlBody: [{ partId: "html", type: "text/html" }],
    bodyValues: { text: { value: sent.text }, html: { value: sent.html } },
    attachments: draft.attachments.map(({ blobId, name, type, cid }) => ({
      blobId,
      type,
      name: name || null,
      cid,
      disposition: cid ? "inline" : "attachment",
    })),
  };
}

const ATTACHMENT_WORDS =
  /\b(attach(ed|ment|ments|ing)?|enclosed|anhang|anhänge|angehängt|anbei|beigefügt|im anhang)\b/i;

/** True if the writer's own words speak of an attachment and there is none. */
export function isAttachmentForgotten(draft: Draft, ownText: string): boolean {
  return draft.attachments.length === 0 && ATTACHMENT_WORDS.test(`${draft.subject}\n${ownText.replace(/^>.*$/gm, "")}`);
}

/** Starts a message: blank, from a `mailto:` link, or from another message. */
import { signal } from "@preact/signals";
import type { App } from "../app.ts";
import type { Email, EmailAddress } from "../jmap/types.ts";
import { displayName, formatAddress, isSameAddress, parseMailto } from "../mail/addresses.ts";
import { Composition } from "../mail/composition.ts";
import { unpackContainers, uploadUnpacked } from "../mail/containers.ts";
import {
  continued,
  type Draft,
  emptyDraft,
  escapeHtml,
  forward,
  forwardAttached,
  replyTo,
  textToHtml,
} from "../mail/drafts.ts";
import { layOut } from "../mail/message-parts.ts";
import { quotedContent, withWholeText } from "../mail/quoted-content.ts";
import type { MailStore } from "../mail/store.ts";
import { ownCopies } from "../mail/transfer.ts";
import { withoutBcc } from "../mail/without-bcc.ts";
import { mediumDate, t } from "../texts/index.ts";
import type { AnswerKind } from "./drafts.ts";
import { inlineStyles } from "./inline-styles.ts";
import { inPreferredFormat } from "./plain-editor.tsx";

export const composerSize = signal<"minimised" | "normal" | "maximised">("normal");

function write(app: App, draft: Draft, emailId: string | null = null): void {
  const formatted = emailId ? draft : inPreferredFormat(draft);
  app.write(new Composition(app.store, app.identities.value, formatted, emailId, app.unsaved));
}

/** Reopens the message that was being written when the same user's previous session ended. */
export function resumeWriting(app: App, previous: App): void {
  if (app.connection.session.username !== previous.connection.session.username) return;
  const composition = previous.composition.peek()?.resume(app.store, app.unsaved);
  if (composition) app.write(composition);
}

export async function writeNew(app: App, to: EmailAddress[] = []): Promise<void> {
  const [identity] = await app.requireIdentities();
  write(app, { ...emptyDraft(identity), to });
}

/** Follows a `mailto:` link (RFC 6068). In a shared account it writes as the owner, whom a mailing list knows. */
export async function writeTo(app: App, link: string): Promise<void> {
  const { to, cc, bcc, subject, body } = parseMailto(link);
  const identities = await app.requireIdentities();
  const owner = { name: null, email: app.shown.isShared ? app.shown.connection.accountName : "" };
  const draft = emptyDraft(identities.find((identity) => isSameAddress(identity, owner)) ?? identities[0]);
  write(app, { ...draft, to, cc, bcc: [...draft.bcc, ...bcc], subject, html: textToHtml(body) + draft.html });
}

/** Header block of a forwarded message, in the format that mail clients write and recognise. */
function forwardedHead(email: Email): string {
  const line = (label: string, value: string) => `<div><b>${label}:</b> ${escapeHtml(value)}</div>`;
  return [
    `<div>---------- ${t("forwardedMessage")} ----------</div>`,
    line(t("from"), (email.from ?? []).map(formatAddress).join(", ")),
    line(t("date"), mediumDate(email.sentAt ?? email.receivedAt)),
    line(t("subject"), email.subject ?? ""),
    line(t("to"), (email.to ?? []).map(formatAddress).join(", ")),
  ].join("");
}

/** The text of a draft that is plain text only; otherwise null. */
function plainTextOf(email: Email): string | null {
  const [only, ...others] = layOut(email, new Map(), []).segments;
  return only?.kind === "text" && others.length === 0 ? only.text.replaceAll("\r\n", "\n") : null;
}

async function draftFrom(app: App, store: MailStore, kind: AnswerKind, email: Email): Promise<Draft> {
  const { connection } = store;
  const identities = await app.requireIdentities();
  const sent = store.mailboxByRole("sent");
  const isInSent = sent !== undefined && sent.id in email.mailboxIds;
  const owner = store.isShared ? connection.accountName : "";
  if (kind === "forwardAttached") {
    return forwardAttached(await withoutBcc(connection, email), identities, isInSent, owner);
  }
  const packed = await withWholeText(connection, email);
  const whole = kind === "continue" ? packed : (await unpackContainers(connection, packed, true)).email;
  const content = await quotedContent(connection, whole, kind === "forward" || kind === "continue", inlineStyles);
  if (kind === "continue") {
    const text = content.attachments.some(({ cid }) => cid) ? null : plainTextOf(whole);
    return { ...continued(email, content.html, content.attachments, identities), text };
  }
  if (kind === "forward") {
    return forward(email, identities, { introduction: forwardedHead(email), ...content }, isInSent, owner);
  }
  const name = email.from?.[0] ? displayName(email.from[0]) : t("noSender");
  const introduction = t("wrote", { date: mediumDate(email.sentAt ?? email.receivedAt), name });
  return replyTo(email, kind === "replyAll", identities, { introduction, ...content }, isInSent, owner);
}

/** Starts a message from an email of `store`. Only the user's own drafts can be continued. */
export async function answer(app: App, store: MailStore, kind: AnswerKind, email: Email): Promise<void> {
  if (kind === "continue" && app.composition.peek()?.isSavedAs(email.id)) {
    composerSize.value = "normal";
    return;
  }
  const draft = await draftFrom(app, store, kind, email);
  const sharedAccountId = store.connection.accountId;
  const files = store.isShared
    ? await ownCopies(app.connection, sharedAccountId, draft.attachments)
    : draft.attachments;
  const attachments = await uploadUnpacked(app.connection, files);
  if (!store.isShared) return write(app, { ...draft, attachments }, kind === "continue" ? email.id : null);
  // Undoing the send must not remove a mark that a colleague has set.
  const isMarked = draft.origin && !email.keywords[draft.origin.keyword] && store.may("maySetKeywords", [email]);
  write(app, { ...draft, attachments, sharedAccountId, origin: isMarked ? draft.origin : null });
}

/** Starts a message: blank, from a `mailto:` link, or from another message. */
import { signal } from "@preact/signals";
import type { App } from "../app.ts";
import type { Email } from "../jmap/types.ts";
import { displayName, formatAddress, parseMailto } from "../mail/addresses.ts";
import { Composition } from "../mail/composition.ts";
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

export function writeNew(app: App): void {
  write(app, emptyDraft(app.identities.value[0]));
}

/** Follows a `mailto:` link (RFC 6068). */
export function writeTo(app: App, link: string): void {
  const { to, cc, bcc, subject, body } = parseMailto(link);
  const draft = emptyDraft(app.identities.value[0]);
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

export async function answer(app: App, kind: AnswerKind, email: Email): Promise<void> {
  const identities = app.identities.value;
  const sent = app.store.mailboxByRole("sent");
  const isInSent = sent !== undefined && sent.id in email.mailboxIds;
  if (kind === "forwardAttached") {
    return write(app, forwardAttached(await withoutBcc(app.connection, email), identities, isInSent));
  }
  if (kind === "continue" && app.composition.peek()?.isSavedAs(email.id)) {
    composerSize.value = "normal";
    return;
  }
  const whole = await withWholeText(app.connection, email);
  const content = await quotedContent(app.connection, whole, kind === "forward" || kind === "continue", inlineStyles);
  if (kind === "continue") {
    const text = content.attachments.some(({ cid }) => cid) ? null : plainTextOf(whole);
    write(app, { ...continued(email, content.html, content.attachments, identities), text }, email.id);
  } else if (kind === "forward") {
    write(app, forward(email, identities, { introduction: forwardedHead(email), ...content }, isInSent));
  } else {
    const name = email.from?.[0] ? displayName(email.from[0]) : t("noSender");
    const introduction = t("wrote", { date: mediumDate(email.sentAt ?? email.receivedAt), name });
    write(app, replyTo(email, kind === "replyAll", identities, { introduction, ...content }, isInSent));
  }
}

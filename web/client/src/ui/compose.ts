/** Starts a message: blank, from a `mailto:` link, or from another message. */
import type { App } from "../app.ts";
import type { Email } from "../jmap/types.ts";
import { displayName, formatAddress, parseMailto } from "../mail/addresses.ts";
import { Composition } from "../mail/composition.ts";
import { continued, type Draft, emptyDraft, escapeHtml, forward, replyTo, textToHtml } from "../mail/drafts.ts";
import { quotedContent } from "../mail/quoted-content.ts";
import { mediumDate, t } from "../texts/index.ts";
import { inlineStyles } from "./inline-styles.ts";

function write(app: App, draft: Draft, emailId: string | null = null): void {
  app.write(new Composition(app.store, app.identities.value, draft, emailId, app.unsaved));
}

export function writeNew(app: App): void {
  write(app, emptyDraft(app.identities.value[0]));
}

/** Follows a `mailto:` link (RFC 6068). */
export function writeTo(app: App, link: string): void {
  const { to, cc, subject, body } = parseMailto(link);
  const draft = emptyDraft(app.identities.value[0]);
  write(app, { ...draft, to, cc, subject, html: textToHtml(body) + draft.html });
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

export async function answer(
  app: App,
  kind: "reply" | "replyAll" | "forward" | "continue",
  email: Email,
): Promise<void> {
  const identities = app.identities.value;
  const content = await quotedContent(app.connection, email, kind === "forward" || kind === "continue", inlineStyles);
  const sent = app.store.mailboxByRole("sent");
  const isInSent = sent !== undefined && sent.id in email.mailboxIds;
  if (kind === "continue") {
    write(app, continued(email, content.html, content.attachments, identities), email.id);
  } else if (kind === "forward") {
    write(app, forward(email, identities, { introduction: forwardedHead(email), ...content }, isInSent));
  } else {
    const name = email.from?.[0] ? displayName(email.from[0]) : t("noSender");
    const introduction = t("wrote", { date: mediumDate(email.sentAt ?? email.receivedAt), name });
    write(app, replyTo(email, kind === "replyAll", identities, { introduction, ...content }, isInSent));
  }
}

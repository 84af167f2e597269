/** Starts a message: blank, from a `mailto:` link, or from another message. */
import type { App } from "../app.ts";
import type { Email, EmailAddress, Id, Identity } from "../jmap/types.ts";
import { isSameAddress, parseMailto } from "../mail/addresses.ts";
import { Composition } from "../mail/composition.ts";
import { uploadUnpacked } from "../mail/containers.ts";
import { continued, type Draft, emptyDraft, forward, replyTo, textToHtml } from "../mail/drafts.ts";
import { layOut } from "../mail/message-parts.ts";
import { quotedContent, withWholeText } from "../mail/quoted-content.ts";
import type { MailStore } from "../mail/store.ts";
import { withCurrentSignature } from "../mail/template-signature.ts";
import { UNTHREADED } from "../mail/templates.ts";
import { t } from "../texts/index.ts";
import { composersOf } from "./composers.ts";
import type { AnswerKind } from "./drafts.ts";
import { inPreferredFormat } from "./plain-editor.tsx";

/** Returns true if the composer takes the focus. */
function write(app: App, draft: Draft, emailId: Id | null = null, keepsFormat = emailId !== null): boolean {
  const composers = composersOf(app);
  const formatted = keepsFormat ? draft : inPreferredFormat(draft);
  const composition = new Composition(app.store, app.identities.value, formatted, emailId, composers);
  composers.loadQuotation(composition);
  return composers.open(composition, true);
}

/** In a shared account, a new message is from its owner if the user may send from that address. */
async function newDraft(app: App): Promise<Draft> {
  const isShared = app.shown.isShared && app.route.peek().view === "mail";
  const owner = { name: null, email: isShared ? app.shown.connection.accountName : "" };
  const identities = await app.requireIdentities();
  return emptyDraft(identities.find((identity) => isSameAddress(identity, owner)) ?? identities[0]);
}

export async function writeNew(app: App, to: EmailAddress[] = []): Promise<boolean> {
  return write(app, { ...(await newDraft(app)), to });
}

/** Follows a `mailto:` link (RFC 6068). */
export async function writeTo(app: App, link: string): Promise<void> {
  const { to, cc, bcc, subject, body } = parseMailto(link);
  const draft = await newDraft(app);
  write(app, { ...draft, to, cc, bcc: [...draft.bcc, ...bcc], subject, html: textToHtml(body) + draft.html });
}

/** The text of a draft that is plain text only; otherwise null. */
function plainTextOf(email: Email): string | null {
  const [only, ...others] = layOut(email, new Map(), []).segments;
  return only?.kind === "text" && others.length === 0 ? only.text.replaceAll("\r\n", "\n") : null;
}

/** Continues a draft. If this page is already working on it, its version may be newer than the server's. */
export async function editDraft(app: App, id: Id): Promise<boolean> {
  const { store } = app;
  const composers = composersOf(app);
  const known = composers.find(id);
  if (known?.isSending) app.notify(t("sending"));
  if (known) return !known.isSending && composers.open(known, true);
  const [identities] = await Promise.all([app.requireIdentities(), store.loadFullEmails([id])]);
  const email = store.fullEmail(id);
  if (!email) return false;
  // Saving and sending take a missing keyword to mean that another client has sent the draft.
  if (!email.keywords.$draft && store.isEditable(email)) store.change(new Map([[id, { keywords: { $draft: true } }]]));
  const draft = await draftOf(app, email, identities);
  // After a double click, the first has opened it by now.
  return composers.find(id) ? editDraft(app, id) : write(app, draft, id);
}

export async function draftOf({ connection }: App, email: Email, identities: Identity[]): Promise<Draft> {
  const whole = await withWholeText(connection, email);
  const content = await quotedContent(connection, whole, true);
  const attachments = await uploadUnpacked(connection, content.attachments);
  const text = attachments.some(({ cid }) => cid) ? null : plainTextOf(whole);
  return { ...continued(email, content.html, attachments, identities), text, hasOmissions: content.hasOmissions };
}

/** Opens a copy of a template. With `isEdit`, saving that as a template replaces the original. */
export async function openTemplate(app: App, email: Email, isEdit: boolean): Promise<boolean> {
  const identities = await app.requireIdentities();
  const saved = await draftOf(app, email, identities);
  const identity = identities.find(({ id }) => id === saved.identityId);
  const draft = withCurrentSignature(saved, identity);
  return write(app, { ...draft, ...UNTHREADED, ...(isEdit && { templateId: email.id }) }, null, true);
}

/** The latest message of the open conversation, which may still be loading. */
async function openEmail(app: App, store: MailStore): Promise<Email | undefined> {
  const { threadId } = app.route.peek();
  if (threadId && !app.latestOpenEmail()) await store.loadThread(threadId);
  return app.shown === store && app.route.peek().threadId === threadId ? app.latestOpenEmail() : undefined;
}

/** Starts a reply to an email of `store`, or a forward. Its content follows when it is loaded. */
export async function answer(
  app: App,
  store: MailStore,
  kind: Exclude<AnswerKind, "continue">,
  given?: Email,
): Promise<boolean> {
  const [identities, email] = await Promise.all([app.requireIdentities(), given ?? openEmail(app, store)]);
  if (!email) return false;
  const sent = store.mailboxByRole("sent");
  const isInSent = (sent !== undefined && sent.id in email.mailboxIds) || store.isScheduled(email);
  const owner = store.isShared ? store.connection.accountName : "";
  const draft =
    kind === "reply" || kind === "replyAll"
      ? replyTo(email, kind === "replyAll", identities, isInSent, owner)
      : { ...forward(email, identities, isInSent, owner), pendingQuote: kind };
  return write(app, { ...draft, ...(store.isShared && { sharedAccountId: store.connection.accountId }) });
}

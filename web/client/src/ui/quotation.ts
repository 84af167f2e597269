/** The original message in a reply or forward. It loads while the user writes, and stays outside the editor until unfolded. */
import type { App } from "../app.ts";
import { MethodError } from "../jmap/connection.ts";
import type { Email } from "../jmap/types.ts";
import { displayName, formatAddress } from "../mail/addresses.ts";
import type { Composition } from "../mail/composition.ts";
import { unpackContainers, uploadUnpacked } from "../mail/containers.ts";
import { type Draft, escapeHtml } from "../mail/drafts.ts";
import { messageFileName } from "../mail/file-names.ts";
import { type QuotedContent, quotedContent, withWholeText } from "../mail/quoted-content.ts";
import type { MailStore } from "../mail/store.ts";
import { ownCopies } from "../mail/transfer.ts";
import { withoutBcc } from "../mail/without-bcc.ts";
import { sentTextOfHtml } from "../outgoing/sent-text.ts";
import { mediumDate, t } from "../texts/index.ts";
import { withPlainQuote } from "./plain-editor.tsx";

/** Header block of a forwarded message, in the format that mail clients write and recognise. */
function forwardedHead(email: Email): string {
  const line = (label: string, value: string) => `<div><b>${label}:</b> ${escapeHtml(value)}</div>`;
  const people = (key: "from" | "to" | "cc") => line(t(key), (email[key] ?? []).map(formatAddress).join(", "));
  return [
    `<div>---------- ${t("forwardedMessage")} ----------</div>`,
    people("from"),
    line(t("date"), mediumDate(email.sentAt ?? email.receivedAt)),
    line(t("subject"), email.subject ?? ""),
    people("to"),
    email.cc?.length ? people("cc") : "",
  ].join("");
}

function attribution({ from, sentAt, receivedAt }: Email): string {
  const name = from?.[0] ? displayName(from[0]) : t("noSender");
  return escapeHtml(t("wrote", { date: mediumDate(sentAt ?? receivedAt), name }));
}

async function quotationOf(
  { connection }: MailStore,
  kind: Draft["pendingQuote"],
  email: Email,
): Promise<QuotedContent> {
  if (kind === "forwardAttached") {
    // RFC 2046 §5.2.1.
    const { blobId, size, subject } = await withoutBcc(connection, email);
    return {
      html: "",
      attachments: [{ blobId, size, name: messageFileName(subject), type: "message/rfc822", cid: null }],
    };
  }
  const whole = (await unpackContainers(connection, await withWholeText(connection, email), true)).email;
  const { html, ...content } = await quotedContent(connection, whole, kind === "forward");
  const quote =
    kind === "forward"
      ? `<div>${forwardedHead(email)}</div><div><br></div><div>${html}</div>`
      : `<div>${attribution(email)}</div><blockquote type="cite">${html}</blockquote>`;
  return { ...content, html: `<div data-quote><br></div>${quote}` };
}

/** Loads the draft's pending quotation, and returns the change that adds it. */
export async function loadQuotation(app: App, { current }: Composition): Promise<(draft: Draft) => Partial<Draft>> {
  const { origin, sharedAccountId, pendingQuote } = current;
  const store = sharedAccountId ? app.shared.byId(sharedAccountId) : app.store;
  if (!store || !origin) throw new MethodError("accountNotFound");
  await store.loadFullEmails([origin.id]);
  const email = store.fullEmail(origin.id);
  if (!email) throw new MethodError("originalGone");
  const { html, attachments: parts, hasOmissions } = await quotationOf(store, pendingQuote, email);
  const copies = sharedAccountId ? await ownCopies(app.connection, sharedAccountId, parts) : parts;
  const files = await uploadUnpacked(app.connection, copies);
  const quote = html ? { html, sent: sentTextOfHtml(html) } : null;
  return (draft) => {
    const quoted = { ...draft, quote, hasOmissions, attachments: [...files, ...draft.attachments] };
    return draft.text === null ? quoted : withPlainQuote(quoted);
  };
}

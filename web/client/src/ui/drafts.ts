/** Functions that open the composer. */
import type { App } from "../app.ts";
import { newId } from "../jmap/outbox.ts";
import type { Email, EmailSummary } from "../jmap/types.ts";
import { writeNote } from "../mail/draft-notes.ts";
import { type LazyChunk, lazyChunk, requireLazyChunk } from "./lazy-loader.ts";

export type AnswerKind = "reply" | "replyAll" | "forward" | "forwardAttached" | "continue";

/** Takes the keys while a composer waits for the network, so that they do not run as shortcuts. */
export const keyBuffer = document.createElement("textarea");
keyBuffer.className = "visually-hidden";
keyBuffer.autocomplete = "off";
keyBuffer.style.top = "0";
keyBuffer.onkeydown = ({ key }) => (key === "Escape" ? keyBuffer.blur() : key !== "Tab");

/** `open` resolves to true if it has opened a composer, which then empties and removes the buffer. */
async function withKeyBuffer(app: App, open: (chunk: LazyChunk) => Promise<boolean>): Promise<void> {
  // The note outlasts a crash, and a composer that fails to open.
  if (!keyBuffer.value) keyBuffer.name = newId();
  keyBuffer.oninput = () => void writeNote(app.connection.accountId, "keys", keyBuffer.name, keyBuffer.value);
  document.body.appendChild(keyBuffer).focus();
  if (await open(lazyChunk.peek() ?? (await requireLazyChunk())).catch((error) => app.reportFailure(error))) return;
  keyBuffer.value = "";
  keyBuffer.remove();
}

export function startWriting(app: App) {
  void withKeyBuffer(app, ({ writeNew }) => writeNew(app));
}

/** Without `email`, answers the latest message of the open conversation. */
export function writeFrom(app: App, kind: AnswerKind, email?: Email) {
  const store = app.shown;
  if (kind !== "continue") void withKeyBuffer(app, ({ answer }) => answer(app, store, kind, email));
  else if (email) void continueDraft(app, email);
}

/** Opens one of the user's own drafts for editing. */
export function continueDraft(app: App, { id }: Pick<EmailSummary, "id">) {
  return withKeyBuffer(app, ({ editDraft }) => editDraft(app, id));
}

export function writeFromTemplate(app: App, email: Email, isEdit = false) {
  void withKeyBuffer(app, ({ openTemplate }) => openTemplate(app, email, isEdit));
}

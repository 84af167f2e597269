/** Functions that open the composer. */
import type { App } from "../app.ts";
import type { Email, EmailSummary } from "../jmap/types.ts";
import { requireLazyChunk } from "./lazy-loader.ts";

export type AnswerKind = "reply" | "replyAll" | "forward" | "forwardAttached" | "continue";

export function startWriting(app: App) {
  void requireLazyChunk().then(({ writeNew }) => writeNew(app));
}

export function writeFrom(app: App, kind: AnswerKind, email: Email) {
  const store = kind === "continue" ? app.store : app.shown;
  requireLazyChunk()
    .then(({ answer }) => answer(app, store, kind, email))
    .catch((error) => app.reportFailure(error));
}

/** Opens one of the user's own drafts for editing. */
export async function continueDraft(app: App, email: Pick<EmailSummary, "id">) {
  await app.store.loadFullEmails([email.id]);
  const full = app.store.fullEmail(email.id);
  if (full) writeFrom(app, "continue", full);
}

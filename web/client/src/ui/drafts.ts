/** Ways to the window to write in. */
import type { App } from "../app.ts";
import type { Email, EmailSummary } from "../jmap/types.ts";
import { needLateParts } from "./late.ts";

export function startWriting(app: App) {
  void needLateParts().then(({ writeNew }) => writeNew(app));
}

export function writeFrom(app: App, kind: "reply" | "replyAll" | "forward" | "continue", email: Email) {
  needLateParts()
    .then(({ answer }) => answer(app, kind, email))
    .catch((error) => app.reportFailure(error));
}

/** A draft is opened to be written on. */
export async function continueDraft(app: App, email: EmailSummary) {
  await app.store.loadFullEmails([email.id]);
  const full = app.store.fullEmail(email.id);
  if (full) writeFrom(app, "continue", full);
}

/** Templates are messages in the folder Templates, where Thunderbird keeps its own. */
import { newId } from "../jmap/outbox.ts";
import type { Id } from "../jmap/types.ts";
import { type Draft, emailOf, type SentText } from "./drafts.ts";
import { TEMPLATES } from "./special-folders.ts";
import type { MailStore } from "./store.ts";
import { createdId } from "./submission.ts";

/** A template belongs to no conversation, and neither does a message that is made from it. */
export const UNTHREADED = { inReplyTo: null, references: null, threadId: null };

async function templatesId(store: MailStore): Promise<Id> {
  await store.refreshMailboxes();
  if (store.templates) return store.templates.id;
  const key = newId();
  const create = { [key]: { name: TEMPLATES, parentId: null } };
  return createdId(await store.outbox.send((batch) => batch.call("Mailbox/set", { create })), "Mailbox/set", key);
}

/** Leaves out what belongs to one correspondent: a reply's recipients, and the pictures of the folded quotation. */
function asTemplate(draft: Draft, own: SentText): Draft {
  const shows = (text: SentText | undefined, cid: string | null) => text?.pictures.some((shown) => shown.cid === cid);
  const attachments = draft.attachments.filter(({ cid }) => shows(own, cid) || !shows(draft.quote?.sent, cid));
  const isReply = draft.inReplyTo || draft.origin?.keyword === "$answered";
  return { ...draft, ...UNTHREADED, attachments, ...(isReply && { to: [], cc: [] }) };
}

/** Returns the new template's id. The one that was edited is deleted only after that exists. */
export async function saveTemplate(store: MailStore, draft: Draft, text: SentText): Promise<Id> {
  const key = newId();
  const email = { ...emailOf(asTemplate(draft, text), text, await templatesId(store)), keywords: { $seen: true } };
  const responses = await store.outbox.send((batch) => batch.call("Email/set", { create: { [key]: email } }), 0, key);
  const id = createdId(responses, "Email/set", key);
  const [edited] = await store.readPlaces(draft.templateId ? [draft.templateId] : []);
  if (edited && store.isTemplate(edited)) store.destroy([edited.id], 0, newId());
  return id;
}

/** Steps after the server has accepted a message: the original is marked, and a team's Sent gets a copy. */
import type { Batch } from "../jmap/connection.ts";
import type { Email, EmailAddress, GetResponse, Id, QueryResponse, Thread } from "../jmap/types.ts";
import { patchOf } from "./changes.ts";
import { type Draft, withoutDetail } from "./drafts.ts";
import type { MailStore } from "./store.ts";
import { createdId } from "./submission.ts";

/** Bounds a search by Message-ID, which reads the envelope of each message. */
const SEARCHED_DAYS = 90;

async function findByMessageId(store: MailStore, messageId: string | undefined, filter = {}): Promise<Id[]> {
  if (!messageId) return [];
  const after = `${new Date(Date.now() - SEARCHED_DAYS * 86_400_000).toISOString().slice(0, 19)}Z`;
  const args = { filter: { after, header: ["Message-ID", `<${messageId}>`], ...filter } };
  return (await store.connection.separateBatch().call<QueryResponse>("Email/query", args).result).ids;
}

/** The email in `store` that the draft answers. A draft from the server names it only by Message-ID. */
async function originalsIn(store: MailStore, { origin, sharedAccountId, inReplyTo, references }: Draft): Promise<Id[]> {
  if (!origin) return findByMessageId(store, (inReplyTo ?? references)?.at(-1));
  return (store.isShared ? store.connection.accountId : undefined) === sharedAccountId ? [origin.id] : [];
}

/** Sets `$answered` or `$forwarded` where the user may. Returns a function that undoes this. */
export async function markOriginal(store: MailStore, draft: Draft): Promise<() => Promise<unknown>> {
  const keyword = draft.origin?.keyword ?? (draft.inReplyTo ? "$answered" : "$forwarded");
  const mark = (batch: Batch, ids: Id[], isSet: boolean) => {
    const patch = patchOf({ keywords: { [keyword]: isSet } });
    store.setEmails(batch, { update: Object.fromEntries(ids.map((id) => [id, patch])) });
  };
  const ids = await originalsIn(store, draft);
  if (ids.length === 0) return async () => {};
  const [before] = await store.outbox.send((batch) => {
    batch.call("Email/get", { accountId: store.connection.accountId, ids, properties: ["keywords"] });
    mark(batch, ids, true);
  });
  // Undo must not remove the mark of an earlier answer, or of a colleague's.
  const marked = ((before?.[1].list ?? []) as Email[]).flatMap(({ id, keywords }) => (keywords[keyword] ? [] : id));
  return () => store.outbox.send((batch) => mark(batch, marked, false));
}

/** Removes the mark that a canceled message set, unless the conversation has another such message from its sender. */
export async function unmarkOriginal(own: MailStore, shared: MailStore[], id: Id): Promise<void> {
  const properties = ["from", "inReplyTo", "references", "keywords"];
  const [canceled] = (await own.connection.call<GetResponse<Email>>("Email/get", { ids: [id], properties })).list;
  const originOf = ({ inReplyTo, references }: Email) => (inReplyTo ?? references)?.at(-1);
  if (!canceled || !originOf(canceled)) return;
  const accounts = [own, ...shared];
  const senders = [canceled.from?.[0]?.email, ...accounts.map(({ connection }) => connection.accountName)];
  const isAlike = (other: Email) =>
    !other.keywords.$draft &&
    originOf(other) === originOf(canceled) &&
    !other.inReplyTo === !canceled.inReplyTo &&
    senders.includes(other.from?.[0]?.email);
  const patch = patchOf({ keywords: { [canceled.inReplyTo ? "$answered" : "$forwarded"]: false } });
  for (const store of accounts) {
    const ids = await findByMessageId(store, originOf(canceled));
    if (ids.length === 0) continue;
    const batch = store.connection.separateBatch();
    const originals = batch.call<GetResponse<Email>>("Email/get", { ids, properties: ["threadId"] });
    const threads = batch.call<GetResponse<Thread>>("Thread/get", { "#ids": originals.at("/list/*/threadId") });
    const others = batch.call<GetResponse<Email>>("Email/get", { "#ids": threads.at("/list/*/emailIds"), properties });
    if ((await others.result).list.some(isAlike)) continue;
    const update = Object.fromEntries(ids.map((original) => [original, patch]));
    await store.outbox.send((calls) => store.setEmails(calls, { update }));
  }
}

/** The Sent folder of the shared account with the sender's address, if the user may add to it. */
async function teamSent(shared: MailStore[], from: EmailAddress | null | undefined) {
  const team =
    from && shared.find(({ connection }) => connection.accountName.toLowerCase() === withoutDetail(from.email));
  if (!team) return null;
  if (!team.mailboxState) await team.refreshMailboxes();
  const mailboxId = team.mailboxByRole("sent")?.id;
  return mailboxId && team.mayIn("mayAddItems", mailboxId) ? { team, mailboxId } : null;
}

/** The copy has no `Bcc`, which colleagues must not see. Calls with the same `key` make one copy. */
export async function copyToTeam(
  own: MailStore,
  shared: MailStore[],
  draft: Draft,
  id: Id,
  key: string,
): Promise<void> {
  const sent = await teamSent(shared, draft.from);
  if (!sent) return;
  const create = { [key]: { id, mailboxIds: { [sent.mailboxId]: true }, "header:Bcc": null } };
  const args = { fromAccountId: own.connection.accountId, accountId: sent.team.connection.accountId, create };
  createdId(await own.outbox.send((batch) => batch.call("Email/copy", args), 0, key), "Email/copy", key);
}

/** Removes the team's copy of a message whose sending was canceled. */
export async function removeTeamCopy(own: MailStore, shared: MailStore[], id: Id): Promise<void> {
  if (shared.length === 0) return;
  const args = { ids: [id], properties: ["from", "messageId"] };
  const [email] = (await own.connection.call<GetResponse<Email>>("Email/get", args)).list;
  const sent = await teamSent(shared, email?.from?.[0]);
  if (!sent) return;
  const destroy = await findByMessageId(sent.team, email?.messageId?.[0], { inMailbox: sent.mailboxId });
  await own.outbox.send((batch) => sent.team.setEmails(batch, { destroy }));
}

/** Mail that the server holds until a time that the user chose (RFC 4865). Its submissions are the only record. */
import type { Connection } from "../jmap/connection.ts";
import { newId } from "../jmap/outbox.ts";
import type { EmailSummary, GetResponse, Id, Mailbox, QueryResponse } from "../jmap/types.ts";
import { accountLimit } from "./account-limits.ts";
import { SCHEDULED } from "./special-folders.ts";
import type { MailStore } from "./store.ts";
import { cancelSubmission, HOLD_SECONDS } from "./submission.ts";

interface EmailSubmission {
  id: Id;
  emailId: Id;
  sendAt: string;
  envelope: { mailFrom: { parameters?: Record<string, unknown> | null }; rcptTo: { email: string }[] } | null;
}

export interface ScheduledMessage {
  id: Id;
  emailId: Id;
  sendAt: string;
  recipients: string[];
  /** Absent if the user has deleted the email. */
  email: Pick<EmailSummary, "subject"> | undefined;
}

/** Longest delay that the server allows; 0 if it cannot send later (RFC 8621 §1.3.2). */
export function delayMsMax(connection: Connection): number {
  return (accountLimit(connection, "submission", "maxDelayedSend") ?? 0) * 1_000;
}

/** The folder in which a scheduled message waits: Sent, if the server cannot have a Scheduled folder yet. */
export async function waitingMailbox(store: MailStore): Promise<Mailbox> {
  await store.refreshMailboxes();
  if (!store.mailboxByRole("scheduled")) {
    // The user's own folder of that name is taken over only if it is empty.
    const named = (name: string) => store.mailboxes.peek().find((other) => !other.parentId && other.name === name);
    const isInUse = (mailbox?: Mailbox) => mailbox?.role || mailbox?.totalEmails;
    let name = SCHEDULED;
    for (let number = 2; isInUse(named(name)); number += 1) name = `${SCHEDULED} ${number}`;
    const [id, role] = [named(name)?.id, "scheduled"];
    const args = id ? { update: { [id]: { role } } } : { create: { [newId()]: { name, role, parentId: null } } };
    await store.connection.call("Mailbox/set", args);
    await store.refreshMailboxes();
  }
  return store.mailboxByRole("scheduled") ?? store.roleMailbox("sent");
}

export type PresetName = "thisEvening" | "tomorrowMorning" | "tomorrowAfternoon" | "mondayMorning";

/** Suggested times, in the browser's time zone. */
export function presetTimes(now: Date, delayMs: number): [PresetName, Date][] {
  const at = (days: number, hour: number) => new Date(now.getFullYear(), now.getMonth(), now.getDate() + days, hour);
  const daysToMonday = (8 - now.getDay()) % 7 || 7;
  const presets: [PresetName, Date][] = [
    ["thisEvening", at(0, 18)],
    ["tomorrowMorning", at(1, 8)],
    ["tomorrowAfternoon", at(1, 13)],
  ];
  if (daysToMonday > 1) presets.push(["mondayMorning", at(daysToMonday, 8)]);
  return presets.filter(([, time]) => time > now && time.getTime() <= now.getTime() + delayMs);
}

/** The earliest first. Leaves out mail that is held only for undo send, unless `withHeld` is set. */
export async function loadScheduled(connection: Connection, withHeld = false): Promise<ScheduledMessage[]> {
  const batch = connection.separateBatch();
  const filter = { undoStatus: "pending" };
  const query = batch.call<QueryResponse>("EmailSubmission/query", {
    filter,
    limit: connection.limits.maxObjectsInGet,
  });
  const submissions = batch.call<GetResponse<EmailSubmission>>("EmailSubmission/get", { "#ids": query.at("/ids") });
  const args = { "#ids": submissions.at("/list/*/emailId"), properties: ["subject"] };
  const emails = await batch.call<GetResponse<EmailSummary>>("Email/get", args).result;
  return (await submissions.result).list
    .filter(({ envelope }) => withHeld || !(Number(envelope?.mailFrom.parameters?.HOLDFOR) <= HOLD_SECONDS))
    .map(({ id, emailId, sendAt, envelope }) => ({
      id,
      emailId,
      sendAt,
      recipients: envelope?.rcptTo.map(({ email }) => email) ?? [],
      email: emails.list.find((email) => email.id === emailId),
    }))
    .sort((a, b) => Date.parse(a.sendAt) - Date.parse(b.sendAt));
}

/** Cancels a message that stays in its folder. Resolves to false if it is too late. */
export function cancelInPlace(store: MailStore, { id }: ScheduledMessage): Promise<boolean> {
  return cancelSubmission(store.outbox, id, { onSuccessUpdateEmail: { [id]: { "keywords/$draft": true } } });
}

/** Turns the message back into a draft. Resolves to false if it is too late. */
export async function cancelScheduled(store: MailStore, { id, emailId }: ScheduledMessage): Promise<boolean> {
  store.spare(emailId);
  const drafts = await store.roleMailbox("drafts");
  const asDraft = { "keywords/$draft": true, mailboxIds: { [drafts.id]: true } };
  return cancelSubmission(store.outbox, id, { onSuccessUpdateEmail: { [id]: asDraft } });
}

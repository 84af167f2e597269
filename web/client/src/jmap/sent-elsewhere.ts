/** Another program that sends a draft may leave it in Drafts, and gives the message a new Message-ID. */
import type { Connection } from "./connection.ts";
import type { EmailSummary, GetResponse, Id, QueryResponse } from "./types.ts";

const properties = ["from", "to", "subject", "receivedAt"];

const keyOf = ({ to, subject }: EmailSummary) => `${to?.map(({ email }) => email.toLowerCase()).sort()} ${subject}`;

/**
 * True if the account has got a message with the draft's sender, recipients and subject since `sinceMs`, or else since the
 * draft was saved. That is only a reason to ask the user. False if the server cannot tell.
 */
export async function seemsSentElsewhere(connection: Connection, draftId: Id, sinceMs?: number): Promise<boolean> {
  const get = async (ids: Id[]) =>
    (await connection.call<GetResponse<EmailSummary>>("Email/get", { ids, properties })).list;
  try {
    const [draft] = await get([draftId]);
    if (!draft?.from?.[0]) return false;
    const after = `${new Date(sinceMs ?? draft.receivedAt).toISOString().slice(0, 19)}Z`;
    const filter = { after, from: draft.from[0].email, notKeyword: "$draft" };
    const limit = connection.limits.maxObjectsInGet;
    const { ids } = await connection.call<QueryResponse>("Email/query", { filter, limit });
    return (await get(ids)).some((email) => email.id !== draftId && keyOf(email) === keyOf(draft));
  } catch {
    return false;
  }
}

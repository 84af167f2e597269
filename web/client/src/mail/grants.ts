/** The grants on a user's folder (`shareWith`, RFC 9670 §4), and the search for people to share it with. */
import { type Connection, MethodError } from "../jmap/connection.ts";
import type { GetResponse, Id, Mailbox, MailboxRights, SetResponse } from "../jmap/types.ts";
import { inParts, type MailStore } from "./store.ts";

/** RFC 9670 §2. */
export interface Principal {
  id: Id;
  type: string;
  name: string;
  email: string | null;
}

export const LEVELS = ["read", "write", "full"] as const;
export type Level = (typeof LEVELS)[number];

/** The lowest level that has each right. The levels are those of `mailrook share add`. */
const LEVEL_OF_RIGHT: Record<keyof MailboxRights, Level> = {
  mayReadItems: "read",
  maySetSeen: "read",
  maySetKeywords: "write",
  mayAddItems: "write",
  mayRemoveItems: "write",
  mayCreateChild: "full",
  mayRename: "full",
  mayDelete: "full",
  maySubmit: "full",
  mayShare: "full",
};

const MATCHES_MAX = 6;
const PROPERTIES = ["type", "name", "email"];

function rightsOf(level: Level): [keyof MailboxRights, boolean][] {
  const rights = Object.entries(LEVEL_OF_RIGHT) as [keyof MailboxRights, Level][];
  return rights.map(([right, lowest]) => [right, LEVELS.indexOf(lowest) <= LEVELS.indexOf(level)]);
}

/** Undefined for a combination of rights that another client has granted. */
export function levelOf(rights: MailboxRights): Level | undefined {
  // The webmail makes no use of `maySubmit`.
  const matches = ([right, isSet]: [keyof MailboxRights, boolean]) => right === "maySubmit" || !rights[right] !== isSet;
  return LEVELS.find((level) => rightsOf(level).every(matches));
}

/** Changes one grant and leaves the others alone, which another client may have changed. Null removes it. */
export async function setGrant(store: MailStore, { id }: Mailbox, principalId: Id, level: Level | null): Promise<void> {
  const update = { [id]: { [`shareWith/${principalId}`]: level && Object.fromEntries(rightsOf(level)) } };
  const [response] = await store.outbox.send((batch) => batch.call("Mailbox/set", { update }));
  await store.refreshGrants();
  const refusal = (response?.[1] as Partial<SetResponse<Mailbox>> | undefined)?.notUpdated?.[id];
  if (refusal) throw MethodError.of(refusal);
}

export async function readPrincipals(connection: Connection, all: Id[]): Promise<Principal[]> {
  const read = (ids: Id[]) => connection.call<GetResponse<Principal>>("Principal/get", { ids, properties: PROPERTIES });
  return (await Promise.all(inParts(all, connection.limits.maxObjectsInGet).map(read))).flatMap(({ list }) => list);
}

/** Other users who match the text, the best first. Only an administrator can share with a group. */
export async function findGrantees(connection: Connection, text: string): Promise<Principal[]> {
  const batch = connection.separateBatch();
  const query = batch.call("Principal/query", { filter: { text, type: "individual" }, limit: MATCHES_MAX });
  const found = batch.call<GetResponse<Principal>>("Principal/get", {
    "#ids": query.at("/ids"),
    properties: PROPERTIES,
  });
  return (await found.result).list.filter(({ email }) => email !== connection.session.username);
}

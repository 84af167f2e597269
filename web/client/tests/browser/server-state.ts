/** Reads an account as another client would, to check what the webmail has done. */
import { inspect, isDeepStrictEqual } from "node:util";
import type { Email, Mailbox } from "../../src/jmap/types.ts";
import type { Account, Cluster } from "../server/cluster.ts";
import { until } from "./until.ts";

/** Covers the time in which sending can be undone, and the restart of a node. */
const SETTLED_MS_MAX = 60_000;

/** Waits until `read` returns `expected`. */
export async function expectSoon<T>(read: () => Promise<T>, expected: T): Promise<void> {
  let found: T | undefined;
  const isEqual = async () => {
    found = await read();
    return isDeepStrictEqual(found, expected);
  };
  await until(isEqual, SETTLED_MS_MAX, () => `expected ${inspect(expected)}, found ${inspect(found)}`);
}

export interface MailView {
  /** A shared account, instead of the user's own. */
  accountId?: string;
  /** Only messages whose subject contains this. */
  subject?: string;
  /** Words after the subject; by default, the keywords. */
  details?: (email: Email) => string[];
}

/** One line for each message, such as `Inbox: Offer $seen`, sorted. */
export async function mailOf(cluster: Cluster, account: Account, view: MailView = {}): Promise<string[]> {
  const { subject = "", details = (email: Email) => Object.keys(email.keywords).sort(), ...shared } = view;
  const [mailboxes, { ids }] = await Promise.all([
    cluster.call<{ list: Mailbox[] }>(account, "Mailbox/get", { ids: null, ...shared }),
    cluster.call<{ ids: string[] }>(account, "Email/query", shared),
  ]);
  const names = new Map(mailboxes.list.map(({ id, name, role }) => [id, role === "inbox" ? "Inbox" : name]));
  const { list } = await cluster.call<{ list: Email[] }>(account, "Email/get", { ids, ...shared });
  const lineOf = (email: Email) => {
    const places = Object.keys(email.mailboxIds).map((id) => names.get(id));
    return [`${places.join("+")}: ${email.subject}`, ...details(email)].join(" ");
  };
  return list
    .filter((email) => (email.subject ?? "").includes(subject))
    .map(lineOf)
    .sort();
}

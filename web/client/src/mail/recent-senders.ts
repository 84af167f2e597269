/** Suggestions for recipients from received mail. Anyone can send mail, so a sender's own words count for little. */
import type { Email, EmailAddress, GetResponse, Id, QueryResponse } from "../jmap/types.ts";
import { isRecipient, withoutDuplicates } from "./addresses.ts";
import { matchingAddresses } from "./contacts.ts";
import { senderVerdict } from "./header-fields.ts";
import { sortOf } from "./sort-order.ts";
import { spamVerdict } from "./spam-verdict.ts";
import type { MailStore } from "./store.ts";

const EMAILS_READ = 500;

/** Headers are large, so a lookup reads only those of a few matches. */
const HEADERS_READ = 20;

/** More than one, because a person's latest message may be an automatic reply. */
const EMAILS_PER_SENDER = 3;

/** Deleted spam ends up in Trash. */
const OMITTED_ROLES = ["junk", "trash", "sent", "drafts"] as const;

const UNATTENDED =
  /^([^@]*[-._+])?((no|do[-._]?not)[-._]?reply|mailer-daemon|bounces?|notifications?|newsletters?)[-._+=@\d]/i;

/** Fields of lists (RFC 2369, RFC 2919), automatic mail (RFC 3834 §5) and bounces. */
const BULK_FIELD = /^(list-(id|unsubscribe):|precedence:(bulk|list|junk)|auto-submitted:(?!no\b)|return-path:<>)/i;

type Sender = EmailAddress & { emailId: Id };

const recent = new WeakMap<MailStore, { state: string; senders: Promise<Sender[]> }>();

/** Authenticated people who match `text` and have written lately, the latest first. */
export async function findSenders(store: MailStore, text: string): Promise<EmailAddress[]> {
  const matches = matchingAddresses(await loadSenders(store), text, []);
  const ids = matches.slice(0, HEADERS_READ).map(({ emailId }) => emailId);
  if (ids.length === 0) return [];
  const args = { ids, properties: ["from", "headers"] };
  const { list } = await store.connection.separateBatch().call<GetResponse<Email>>("Email/get", args).result;
  const accepted = new Set(list.filter(isFromPerson).map(({ id }) => id));
  return withoutDuplicates(matches.filter(({ emailId }) => accepted.has(emailId)));
}

/**
 * The senders to offer, as bare addresses: no comparison catches every lookalike of a name. A name still finds its
 * sender, unless it would find one of the `known` people.
 */
export function senderOffers(senders: EmailAddress[], typed: string, known: EmailAddress[]): EmailAddress[] {
  const bare = ({ email }: EmailAddress) => ({ name: null, email });
  const isBorrowed = (name: string) => matchingAddresses(known, name.replace(/["'<>()]/g, " "), []).length > 0;
  const searched = senders.map((sender) => (isBorrowed(sender.name ?? "") ? bare(sender) : sender));
  return matchingAddresses(searched, typed, known).map(bare);
}

function isFromPerson(email: Email): boolean {
  const isBulk = email.headers?.some(({ name, value }) => BULK_FIELD.test(`${name}:${value.trim()}`));
  return !isBulk && senderVerdict(email) === "passed" && !spamVerdict(email.headers)?.warning;
}

/** Reads again after any change, which may be a move to Junk. */
function loadSenders(store: MailStore): Promise<Sender[]> {
  const known = recent.get(store);
  if (known?.state === store.mailboxState) return known.senders;
  const senders = readSenders(store);
  recent.set(store, { state: store.mailboxState, senders });
  senders.catch(() => recent.delete(store));
  return senders;
}

async function readSenders(store: MailStore): Promise<Sender[]> {
  const omitted = OMITTED_ROLES.flatMap((role) => store.mailboxByRole(role) ?? []);
  const conditions = [{ hasKeyword: "$junk" }, ...omitted.map(({ id }) => ({ inMailbox: id }))];
  const batch = store.connection.separateBatch();
  const query = batch.call<QueryResponse>("Email/query", {
    filter: { operator: "NOT", conditions },
    sort: sortOf(),
    limit: EMAILS_READ,
  });
  const emails = batch.call<GetResponse<Email>>("Email/get", { "#ids": query.at("/ids"), properties: ["from"] });
  const counts = new Map<string, number>();
  return (await emails.result).list.flatMap(({ id, from }) => {
    // The verdict covers only the first author. Invisible characters could disguise the address.
    const author = from?.[0];
    if (!author || !isRecipient(author.email) || /\p{C}/u.test(author.email) || UNATTENDED.test(author.email))
      return [];
    const count = counts.get(author.email) ?? 0;
    counts.set(author.email, count + 1);
    return count < EMAILS_PER_SENDER ? { ...author, emailId: id } : [];
  });
}

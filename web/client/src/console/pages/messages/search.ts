/** A search across accounts as form fields, as requests, and as command-line options. */
import type { FoundMessage, MessagePage } from "../../api-types.ts";
import { type Argument, type Column, call, type Field, option, parseTime, plural } from "../../kit/index.ts";
import { badgeColumn, timeColumn } from "../parts/columns.tsx";
import { queryText, queryTime } from "../parts/lists.ts";
import { parseScope, scopeOptions } from "../parts/scope.ts";

/** Most messages that the console removes or exports at once. */
const RESULTS_MAX = 50_000;

export const CRITERIA: Field[] = [
  { name: "from", label: "From", placeholder: "address, @domain or name" },
  { name: "to", label: "To", placeholder: "address, @domain or name" },
  { name: "subject", label: "Subject" },
  { name: "text", label: "Any text" },
  { name: "message-id", label: "Message-ID" },
  { name: "since", label: "Since", placeholder: "2d or 2026-12-01" },
  { name: "before", label: "Before" },
];

/** Command-line options that are not named after their field. */
const OPTIONS: Record<string, string> = {
  from: "--sender",
  to: "--recipient",
  text: "--visible-text",
  before: "--until",
};

/** Names a message's mailbox or, for kept mail, its former folder. */
function mailboxText({ mailbox, kept }: FoundMessage): string {
  return kept ? `${kept.folder} (${kept.kind === "removed" ? "kept, removed" : "kept"})` : mailbox;
}

export const MESSAGE_COLUMNS: Column<FoundMessage>[] = [
  { title: "Account", value: (row) => row.account },
  { title: "Mailbox", value: mailboxText },
  { title: "Subject", value: (row) => row.subject },
  { title: "From", value: (row) => row.from },
  timeColumn("Received", (row) => row.date),
  badgeColumn("State", (row) => (row.read ? "read" : "unread"), { read: "warn" }),
];

export function searchRequest(query: URLSearchParams) {
  const [from, to, subject, text, message_id] = CRITERIA.map(({ name }) => queryText(query, name));
  // If `6m` is meant as months, it would select nearly all mail.
  if (queryText(query, "before")?.endsWith("m"))
    throw new Error("Enter “Before” as a date, or in hours, days or weeks.");
  const { domain, account } = parseScope(queryText(query, "scope"));
  return {
    domain,
    accounts: account ? [account] : [],
    from,
    to,
    subject,
    visible_text: text,
    message_id,
    since: queryTime(query, "since"),
    before: queryTime(query, "before"),
  };
}

export function searchOptions(query: URLSearchParams): Argument[] {
  const options = CRITERIA.map(({ name }) => {
    const text = queryText(query, name);
    // The command would read a date in its own time zone.
    const isDate = (name === "since" || name === "before") && text?.includes("-");
    return option(OPTIONS[name] ?? `--${name}`, text && isDate ? parseTime(text) : text);
  });
  return [scopeOptions(parseScope(queryText(query, "scope"))), options];
}

export function unsearchedLines({ unsearched }: MessagePage): string[] {
  return unsearched.map(({ account, reason }) => `Not searched: ${account}: ${reason}.`);
}

/** Reads all pages of a search. The operation names its purpose for the audit log. */
export async function findAll(
  operation: "message/search" | "message/export",
  search: ReturnType<typeof searchRequest>,
) {
  const messages: FoundMessage[] = [];
  const gaps: string[] = [];
  let after: MessagePage["next"] = null;
  do {
    const page: MessagePage = (await call(operation, { ...search, after })).message_reply.found;
    messages.push(...page.messages);
    gaps.push(...unsearchedLines(page));
    if (messages.length > RESULTS_MAX)
      throw new Error(`Over ${plural(RESULTS_MAX, "message")} match. Narrow the search, or run the command.`);
    after = page.next;
  } while (after);
  return { messages, gaps };
}

/** Removal and export of messages. Each searches once, and acts on exactly what its preview has shown. */

import { saveFile } from "../../../ui/download.ts";
import type { FoundMessage, MailboxLocation, MessageChunk } from "../../api-types.ts";
import { type Action, call, can, formatCount, formatSize, messageOf, plan, plural, Table } from "../../kit/index.ts";
import { Outcome } from "../parts/notices.tsx";
import { mboxEntry, uidRanges } from "./formats.ts";
import { findAll, MESSAGE_COLUMNS, searchOptions, searchRequest } from "./search.ts";

/** Most messages that `message/remove` accepts at once. */
const MESSAGES_PER_REQUEST = 1000;

/** The browser holds the whole export until it is saved. */
const EXPORT_BYTES_MAX = 500_000_000;

function locationOf({ account, account_id, mailbox, mailbox_id, uid_validity }: FoundMessage): MailboxLocation {
  return { account, account_id, mailbox, mailbox_id, uid_validity };
}

const totalBytes = (messages: FoundMessage[]) => messages.reduce((sum, { bytes }) => sum + bytes, 0);

function Preview({ messages, warnings }: { messages: FoundMessage[]; warnings: string[] }) {
  const accounts = new Set(messages.map(({ account }) => account)).size;
  return (
    <>
      <Outcome
        text={`${plural(messages.length, "message")} (${formatSize(totalBytes(messages))}) in ${plural(accounts, "account")}.`}
        warnings={warnings}
      />
      <Table label="Selected messages" columns={MESSAGE_COLUMNS.slice(0, 3)} rows={messages} />
    </>
  );
}

export function removeMessages(query: URLSearchParams): Action {
  let found: Awaited<ReturnType<typeof findAll>>;
  return {
    title: "Remove the matching messages",
    confirm: "Remove permanently",
    plan: () =>
      plan({
        effect: "Permanently removes the messages in the preview from their mailboxes. They do not go to Trash.",
        command: ["message", "remove", searchOptions(query)],
        dryRun: async () => {
          const search = searchRequest(query);
          found = await findAll("message/search", search);
          // A legal hold preserves what was removed earlier.
          found.messages = found.messages.filter(({ kept }) => kept?.kind !== "removed");
          // A journal report contains its message, so the record of a phishing mail would be removed with it.
          // For a role that cannot list journals, the server has left their recipients out.
          const mayHaveReports = search.accounts.length === 0 && can("journal/list");
          const journals = mayHaveReports ? (await call("journal/list", {})).journal_reply.journals : [];
          const spared = journals
            .map(({ to }) => to)
            .filter((to) => found.messages.some(({ account }) => account === to));
          found.messages = found.messages.filter(({ account }) => !spared.includes(account));
          return (
            <Preview
              messages={found.messages}
              warnings={[
                ...found.gaps,
                ...spared.map(
                  (to) => `Left out ${to}, which receives a journal. To remove mail there, search that account alone.`,
                ),
              ]}
            />
          );
        },
        run: () => removeAll(found.messages),
        result: ({ removed, failures }) => (
          <Outcome
            text={`Removed ${formatCount(removed)} of ${plural(found.messages.length, "message")}.`}
            warnings={[
              ...failures,
              ...found.gaps,
              removed < found.messages.length && "Search again to find what is left.",
            ]}
          />
        ),
      }),
  };
}

/** Removes the messages of each mailbox, whatever fails in the others. */
async function removeAll(messages: FoundMessage[]) {
  const batches: { location: MailboxLocation; uids: number[] }[] = [];
  // Kept mail goes first: it counts as removed once a message with the same body is.
  for (const message of [...messages.filter(({ kept }) => kept), ...messages.filter(({ kept }) => !kept)]) {
    const [location, last] = [locationOf(message), batches.at(-1)];
    if (last && last.uids.length < MESSAGES_PER_REQUEST && JSON.stringify(last.location) === JSON.stringify(location))
      last.uids.push(message.uid);
    else batches.push({ location, uids: [message.uid] });
  }
  let removed = 0;
  const failures: string[] = [];
  for (const { location, uids } of batches) {
    try {
      const reply = await call("message/remove", { location, uids: uidRanges(uids) });
      for (const [first, last] of reply.message_reply.removed) removed += last - first + 1;
    } catch (error) {
      failures.push(`${location.account}, ${location.mailbox}: ${messageOf(error)}`);
    }
  }
  return { removed, failures };
}

export function exportMessages(query: URLSearchParams): Action {
  let found: Awaited<ReturnType<typeof findAll>>;
  return {
    title: "Export the matching messages",
    confirm: "Download",
    plan: () =>
      plan({
        effect:
          "Downloads the messages in the preview as one mbox file, and leaves them in their mailboxes. The command writes a file for each mailbox, with the flags.",
        command: ["message", "export", searchOptions(query), "--out", "mbox:messages"],
        dryRun: async () => {
          found = await findAll("message/export", searchRequest(query));
          if (totalBytes(found.messages) > EXPORT_BYTES_MAX)
            throw new Error(
              `The messages exceed ${formatSize(EXPORT_BYTES_MAX)}. Narrow the search, or run the command.`,
            );
          return <Preview messages={found.messages} warnings={found.gaps} />;
        },
        run: async () => {
          const entries: Blob[] = [];
          for (const message of found.messages)
            entries.push(new Blob([mboxEntry(message.date, await readMessage(message))]));
          await saveFile(Promise.resolve(new Blob(entries)), "messages.mbox");
        },
        result: () => (
          <Outcome
            text={`Exported ${plural(found.messages.length, "message")} to messages.mbox.`}
            warnings={found.gaps}
          />
        ),
      }),
  };
}

async function readMessage(message: FoundMessage): Promise<string> {
  let binary = "";
  let offset: number | null | undefined = 0;
  while (typeof offset === "number") {
    const chunk: MessageChunk = (
      await call("message/read", { location: locationOf(message), uid: message.uid, offset })
    ).message_reply.chunk;
    binary += atob(chunk.octets);
    offset = chunk.next;
  }
  return binary;
}

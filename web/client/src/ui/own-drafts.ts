/** Drafts are stored in the user's own account, so a shared account's thread does not contain them. */
import { useSignal } from "@preact/signals";
import { useEffect } from "preact/hooks";
import type { Email, EmailSummary, GetResponse, QueryResponse } from "../jmap/types.ts";
import { useApp } from "./context.ts";

const DRAFTS_MAX = 100;

/** The user's drafts that answer or forward one of these emails of a shared account, the oldest first. */
export function useOwnDrafts(emails: EmailSummary[]): EmailSummary[] {
  const { store, shown } = useApp();
  const drafts = useSignal<Email[]>([]);
  const mailbox = store.mailboxByRole("drafts");
  useEffect(() => {
    if (!shown.isShared || !mailbox?.totalEmails) {
      if (drafts.peek().length > 0) drafts.value = [];
      return;
    }
    let isCurrent = true;
    const batch = store.connection.separateBatch();
    const query = batch.call<QueryResponse>("Email/query", {
      filter: { inMailbox: mailbox.id },
      sort: [{ property: "receivedAt", isAscending: false }],
      limit: DRAFTS_MAX,
    });
    const properties = ["from", "keywords", "preview", "receivedAt", "references"];
    batch.call<GetResponse<Email>>("Email/get", { "#ids": query.at("/ids"), properties }).result.then(
      ({ list }) => {
        if (isCurrent) drafts.value = list.sort((a, b) => a.receivedAt.localeCompare(b.receivedAt));
      },
      // The next change tries again.
      () => {},
    );
    return () => {
      isCurrent = false;
    };
  }, [shown, mailbox, store.mailboxState]);
  const messageIds = emails.flatMap(({ id }) => shown.fullEmail(id)?.messageId ?? []);
  return drafts.value.filter(({ references }) => references?.some((id) => messageIds.includes(id)));
}

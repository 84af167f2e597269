/** Keeps the offline cache of recent inbox mail up to date, if the user has enabled it. */
import type { App } from "../app.ts";
import { sleep, unansweredSince } from "../jmap/http.ts";
import { MessageList } from "../mail/message-list.ts";
import { settings } from "../mail/settings.ts";
import { removeSnapshot, writeSnapshot } from "./snapshot.ts";

const ROWS_KEPT = 500;
const ROWS_AT_ONCE = 40;
const INTERVAL_MS = 60_000;
/** Delay before the next attempt while the server is slow or unreachable. */
const RETRY_DELAY_MS = 1_000;

async function takeSnapshot(app: App): Promise<void> {
  const mailboxId = app.store.mailboxByRole("inbox")?.id;
  if (!mailboxId) return;
  const { isByThread } = settings.value;
  const list = new MessageList(app.store, {
    mailboxId,
    filter: { inMailbox: mailboxId },
    isByThread,
  });
  const inboxRows: string[] = [];
  for (let row = 0; row < Math.min(ROWS_KEPT, list.total.value ?? 1); row += ROWS_AT_ONCE) {
    await list.show(row, row + ROWS_AT_ONCE - 1);
    const ids = Array.from({ length: ROWS_AT_ONCE }, (_, next) => list.idAt(row + next) ?? []).flat();
    inboxRows.push(...ids);
    await app.store.loadFullEmails(ids.flatMap((id) => list.rowEmails(id).map((email) => email.id)));
  }
  if (app.isStopped) return;
  const { session } = app.connection;
  await writeSnapshot({ ...app.store.content(), session, identities: app.identities.value, inboxRows });
}

export async function syncMailCache(app: App): Promise<void> {
  /** Store revision of the snapshot, if there is one. */
  let kept: number | null = null;
  while (!app.isStopped) {
    if (settings.value.keepsMail && unansweredSince.peek() !== null) {
      await sleep(RETRY_DELAY_MS);
      continue;
    }
    if (!settings.value.keepsMail) {
      kept = null;
      await removeSnapshot().catch(() => {});
    } else if (app.store.revision.peek() !== kept) {
      kept = await takeSnapshot(app).then(
        () => app.store.revision.peek(),
        () => null,
      );
    }
    await sleep(INTERVAL_MS);
  }
}

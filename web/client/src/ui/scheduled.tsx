/** Shows the mail that waits to be sent, and cancels it. */
import { signal, useSignal } from "@preact/signals";
import { useEffect } from "preact/hooks";
import type { App } from "../app.ts";
import type { Email, EmailSummary, Id } from "../jmap/types.ts";
import { cancelInPlace, cancelScheduled, delayMsMax, loadScheduled, type ScheduledMessage } from "../mail/scheduled.ts";
import { removeTeamCopy, unmarkOriginal } from "../mail/sent-mail.ts";
import { formatCount, mediumDate, t } from "../texts/index.ts";
import { useApp } from "./context.ts";
import { Dialog } from "./dialog.tsx";
import { continueDraft } from "./drafts.ts";
import { Icon } from "./icons.tsx";

/** Bounds of the wait for the next release. The browser's clock may differ from the server's. */
const RELOAD_MS_MIN = 5_000;
const RELOAD_MS_MAX = 3_600_000;

const LEAVING_MS_MAX = 300_000;

/** Incremented to reload all views of scheduled mail. */
const revision = signal(0);

/** Times of sending by email, as last loaded. */
export const sendTimes = signal(new Map<Id, string>());

/** Null until loaded. */
function useScheduled(): ScheduledMessage[] | null {
  const { connection, store } = useApp();
  const messages = useSignal<ScheduledMessage[] | null>(null);
  // Scheduling and canceling change these counts, also when another browser does it.
  const sentCount = store.mailboxByRole("sent")?.totalEmails;
  const waitingCount = store.mailboxByRole("scheduled")?.totalEmails;
  useEffect(() => {
    if (delayMsMax(connection) === 0) return;
    let isCurrent = true;
    let timer: ReturnType<typeof setTimeout> | undefined;
    loadScheduled(connection).then(
      (list) => {
        if (!isCurrent) return;
        messages.value = list;
        sendTimes.value = new Map(list.map(({ emailId, sendAt }) => [emailId, sendAt]));
        if (!list[0]) return;
        const wait = Math.min(Math.max(Date.parse(list[0].sendAt) - Date.now(), RELOAD_MS_MIN), RELOAD_MS_MAX);
        timer = setTimeout(() => (revision.value += 1), wait);
      },
      () => {},
    );
    return () => {
      isCurrent = false;
      clearTimeout(timer);
    };
  }, [sentCount, waitingCount, revision.value]);
  return messages.value;
}

/** Takes back the team's copy, and the mark on the original. */
async function undoFiling(app: App, { emailId }: ScheduledMessage): Promise<void> {
  const shared = app.shared.stores.peek();
  await removeTeamCopy(app.store, shared, emailId);
  await unmarkOriginal(app.store, shared, emailId);
}

async function cancel(app: App, message: ScheduledMessage): Promise<void> {
  const wasCanceled = await cancelScheduled(app.store, message);
  revision.value += 1;
  if (!wasCanceled) return app.notify(t("tooLate"));
  await undoFiling(app, message);
  // The cache may still hold a message that was deleted.
  const [draft] = await app.store.readPlaces([message.emailId]);
  app.notify(t(draft ? "sendingCanceled" : "canceledWithoutDraft"));
  if (draft) await Promise.all([continueDraft(app, draft), app.sync()]);
}

async function cancelAll(app: App, messages: ScheduledMessage[]): Promise<void> {
  if (messages.length === 0) return;
  const results = await Promise.all(messages.map((message) => cancelInPlace(app.store, message)));
  revision.value += 1;
  await Promise.all(messages.filter((_, index) => results[index]).map((message) => undoFiling(app, message)));
  app.notify(t(results.every(Boolean) ? "sendingCanceled" : "tooLate"));
}

/** Cancels mail that has left Scheduled. The server would too, but would not tell the user or the team. */
export function cancelMoved(app: App, emails: EmailSummary[]): void {
  const isMoved = ({ emailId }: ScheduledMessage) => emails.some(({ id }) => id === emailId);
  loadScheduled(app.connection)
    .then((all) => cancelAll(app, all.filter(isMoved)))
    .catch((error) => app.reportFailure(error));
}

/** Asks whether to cancel deleted messages that wait in Sent, where other clients and earlier versions put them. */
export function offerToCancel(app: App, emails: EmailSummary[]): void {
  const sent = app.store.mailboxByRole("sent");
  const ids = new Set(emails.filter(({ mailboxIds }) => sent && sent.id in mailboxIds).map(({ id }) => id));
  if (ids.size === 0 || delayMsMax(app.connection) === 0) return;
  const offer = async () => {
    const messages = (await loadScheduled(app.connection)).filter(({ emailId }) => ids.has(emailId));
    if (messages.length === 0) return;
    if ((await app.ask({ title: t("scheduled"), text: t("stillScheduled"), action: t("doNotSend") })) === null) return;
    await cancelAll(app, messages);
  };
  offer().catch((error) => app.reportFailure(error));
}

function CancelButton({ message, onClick }: { message: ScheduledMessage; onClick?: () => void }) {
  const app = useApp();
  return (
    <button
      type="button"
      onClick={() => {
        onClick?.();
        cancel(app, message).catch((error) => app.reportFailure(error));
      }}
    >
      {t("cancelSending")}
    </button>
  );
}

/** Line above the message list, which opens the list of scheduled mail. */
export function ScheduledLine() {
  const messages = useScheduled();
  const isOpen = useSignal(false);
  const close = () => (isOpen.value = false);
  if (!messages?.length) return null;
  return (
    <div class="reminders">
      <p class="reminder">
        <span>{t("scheduledCount", { count: formatCount(messages.length) })}</span>
        <button type="button" onClick={() => (isOpen.value = true)}>
          {t("showScheduled")}
        </button>
      </p>
      {isOpen.value && (
        <Dialog title={t("scheduled")} onClose={close}>
          <ul class="scheduled-list">
            {messages.map((message) => (
              <li key={message.id}>
                <div>
                  <strong dir="auto">
                    {message.email?.subject || t(message.email ? "noSubject" : "deletedMessage")}
                  </strong>
                  <p class="muted">{t("toRecipients", { names: message.recipients.join(", ") })}</p>
                  <p>{t("scheduledFor", { date: mediumDate(message.sendAt) })}</p>
                </div>
                <CancelButton message={message} onClick={close} />
              </li>
            ))}
          </ul>
        </Dialog>
      )}
    </div>
  );
}

function PendingNote({ email }: { email: Email }) {
  const { store } = useApp();
  const messages = useScheduled();
  const message = messages?.find(({ emailId }) => emailId === email.id);
  // It was copied or restored into the folder. A message that is due needs a moment to leave it.
  const isStray = store.isScheduled(email) && Math.abs(Date.parse(email.sentAt ?? "") - Date.now()) > LEAVING_MS_MAX;
  if (!message) return messages && isStray ? <p class="warning sender-warning">{t("notScheduled")}</p> : null;
  return (
    <p class="scheduled-note">
      <Icon name="clock" />
      <span>{t("scheduledFor", { date: mediumDate(message.sendAt) })}</span>
      <CancelButton message={message} />
    </p>
  );
}

/** Says in an open message that it is not sent yet. Ordinary mail costs no request. */
export function ScheduledNote({ email }: { email: Email }) {
  const mayBePending = !email.keywords.$draft && Date.parse(email.sentAt ?? "") > Date.now();
  return useApp().store.isScheduled(email) || mayBePending ? <PendingNote email={email} /> : null;
}

/** Dragging rows to a folder. The move menu does the same by keyboard and touch. */
import type { App } from "../app.ts";
import type { EmailSummary, Mailbox } from "../jmap/types.ts";
import type { MailStore } from "../mail/store.ts";
import { formatCount, t } from "../texts/index.ts";

const TYPE = "application/x-mailrook-rows";

/** Set during a drag that began in this page. Without `emails`, the selection is dragged. */
let dragged: { from: MailStore; emails: EmailSummary[] | undefined } | null = null;

export function startDrag(app: App, event: DragEvent, subject: string, emails: EmailSummary[] | undefined): void {
  const transfer = event.dataTransfer;
  if (!transfer) return;
  dragged = { from: app.shown, emails };
  // The row may leave the DOM during the drag, and the event then does not bubble.
  event.target?.addEventListener("dragend", () => (dragged = null), { once: true });
  transfer.clearData();
  transfer.setData(TYPE, "rows");
  transfer.effectAllowed = "move";
  const { size } = app.selection;
  const label = document.createElement("div");
  label.className = "drag-label";
  label.textContent = emails ? subject : size === null ? t("allSelected") : t("selected", { count: formatCount(size) });
  document.body.append(label);
  transfer.setDragImage(label, 0, 0);
  setTimeout(() => label.remove());
}

export function mayDrop(app: App, event: DragEvent, store: MailStore, mailbox: Mailbox): boolean {
  // Another account opens if the share ends during the drag, and the same ids name other mail there.
  const isRows = dragged?.from === app.shown && event.dataTransfer?.types.includes(TYPE) === true;
  return isRows && app.commands.accepts(store, mailbox, dragged?.emails);
}

export function drop(app: App, store: MailStore, mailbox: Mailbox, folder: string): void {
  if (dragged?.from !== app.shown) return;
  // Without a selection, which may end during the drag, the command would move the open conversation.
  if (dragged.emails || !app.selection.isEmpty) app.commands.file(store, mailbox, folder, dragged.emails);
}

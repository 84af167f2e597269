/** Creating, renaming and deleting folders, with the questions that these need. */
import type { App } from "../app.ts";
import { newId } from "../jmap/outbox.ts";
import type { Id, Mailbox, SetError, SetResponse } from "../jmap/types.ts";
import { deletionObstacle, folderActions } from "../mail/rule-folders.ts";
import { quote, type Rule } from "../mail/rule-script.ts";
import type { MailStore } from "../mail/store.ts";
import { SavedSearches } from "../search/saved-searches.ts";
import { t } from "../texts/index.ts";

/** Returns the server's refusal, if any. */
async function setMailbox(store: MailStore, args: Record<string, unknown>): Promise<SetError | undefined> {
  const response = await store.connection.call<SetResponse<Mailbox>>("Mailbox/set", args);
  // A new folder inherits the grants of its parent.
  store.refreshGrants().catch(() => {});
  await store.refreshMailboxes();
  return Object.values({ ...response.notCreated, ...response.notUpdated, ...response.notDestroyed })[0];
}

/** Asks for a name until the server accepts one, or the user cancels. */
async function nameFolder(
  app: App,
  store: MailStore,
  title: string,
  parentId: Id | null,
  renamed?: Mailbox,
): Promise<void> {
  let value = renamed?.name ?? "";
  for (let text = ""; ; ) {
    const field = { label: t("folderName"), value };
    const name = await app.ask({ title, text, action: t(renamed ? "save" : "create"), field });
    if (!name || name === renamed?.name) return;
    const args = renamed ? { update: { [renamed.id]: { name } } } : { create: { [newId()]: { name, parentId } } };
    const refusal = await setMailbox(store, args);
    if (!refusal) return;
    const isTaken = store.mailboxes.peek().some((other) => other.parentId === parentId && other.name === name);
    const isInvalid = refusal.type === "invalidProperties";
    text = t(isTaken ? "folderExists" : isInvalid ? "folderNameInvalid" : "folderNotSaved");
    value = name;
  }
}

/** Finds what files into a folder, and warns about a script that the webmail cannot adjust. Null cancels. */
async function checkRules(app: App, store: MailStore, mailbox: Mailbox, title: string): Promise<Rule[] | null> {
  const { filters } = app;
  if (!filters.isSupported || store.isShared) return [];
  // If this fails, the rules from the last load are checked.
  await filters.load().catch(() => {});
  const path = filters.paths.value.get(mailbox.id) ?? "";
  const foreign = filters.scripts.value?.foreign;
  const isMentioned = [quote(path), quote(`${path}/`).slice(0, -1)].some((text) => foreign?.text.includes(text));
  if (foreign && isMentioned && !(await app.confirm(title, t("folderInScript", { name: foreign.name })))) return null;
  return filters.enabledRules.value.filter((rule) => folderActions(rule).some((action) => action.path === path));
}

export function createFolder(app: App, store: MailStore, parent: Mailbox | null): Promise<void> {
  return nameFolder(app, store, t("newFolder"), parent?.id ?? null);
}

/** The rules follow the new name: see `Filters.followRenames`. */
export async function renameFolder(app: App, store: MailStore, mailbox: Mailbox): Promise<void> {
  const title = t("renameFolder");
  if (!(await checkRules(app, store, mailbox, title))) return;
  const before = store.mailboxes.peek();
  await nameFolder(app, store, title, mailbox.parentId, mailbox);
  if (!store.isShared) await SavedSearches.of(app.connection).followRename(before, store.mailboxes.peek());
}

export async function deleteFolder(app: App, store: MailStore, mailbox: Mailbox): Promise<void> {
  // Before any question about rules, which would be pointless.
  await store.refreshMailboxes();
  const obstacle = deletionObstacle(mailbox.id, store.mailboxes.value);
  if (obstacle) return app.notify(t(obstacle));
  const title = t("deleteFolder");
  const affected = await checkRules(app, store, mailbox, title);
  if (!affected) return;
  const names = affected.map(({ name }) => name).join(", ");
  if (affected.length > 0 && !(await app.confirm(title, t("folderInRules", { names })))) return;
  const refusal = await setMailbox(store, { destroy: [mailbox.id] });
  if (refusal) return app.notify(t(refusal.type === "mailboxHasEmail" ? "folderNotEmpty" : "folderNotDeleted"));
  app.openMailbox("inbox");
  // This replaces the notice that a shared folder has gone.
  if (store.isShared) app.notify(t("deletedForever"));
  const ids = affected.map(({ id }) => id);
  if (ids.length > 0) await app.filters.enableRules(ids, false);
}

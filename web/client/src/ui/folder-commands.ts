/** Creating, renaming, moving and deleting folders, with the questions that these need. */
import type { App } from "../app.ts";
import { failureReason } from "../failure-reason.ts";
import { MethodError } from "../jmap/connection.ts";
import { newId } from "../jmap/outbox.ts";
import type { Id, Mailbox, SetError, SetResponse } from "../jmap/types.ts";
import { deletionObstacle, folderActions } from "../mail/rule-folders.ts";
import { quote, type Rule } from "../mail/rule-script.ts";
import type { MailStore } from "../mail/store.ts";
import { SavedSearches } from "../search/saved-searches.ts";
import { t } from "../texts/index.ts";
import { folderLabel } from "./folder-select.tsx";
import { folderRows, setExpanded } from "./folder-tree.ts";

/** Returns the server's refusal, if any. */
async function setMailbox(store: MailStore, args: Record<string, unknown>): Promise<SetError | undefined> {
  const response = await store.connection.call<SetResponse<Mailbox>>("Mailbox/set", args);
  // A new folder inherits the grants of its parent.
  store.refreshGrants().catch(() => {});
  await store.refreshMailboxes();
  return Object.values({ ...response.notCreated, ...response.notUpdated, ...response.notDestroyed })[0];
}

function hasFolder(store: MailStore, parentId: Id | null, name: string): boolean {
  return store.mailboxes.peek().some((other) => other.parentId === parentId && other.name === name);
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
  for (let text = ""; ;) {
    const field = { label: t("folderName"), value };
    const name = await app.ask({ title, text, action: t(renamed ? "save" : "create"), field });
    if (!name || name === renamed?.name) return;
    const args = renamed ? { update: { [renamed.id]: { name } } } : { create: { [newId()]: { name, parentId } } };
    const refusal = await setMailbox(store, args);
    if (!refusal) return;
    const isTaken = hasFolder(store, parentId, name);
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
  if (parent) setExpanded(store, parent.id, true);
  return nameFolder(app, store, t("newFolder"), parent?.id ?? null);
}

/** Folders that can take `moved`, which excludes itself and its subfolders. */
function possibleParents(store: MailStore, moved: Mailbox): Mailbox[] {
  const isInside = (mailbox: Mailbox | undefined): boolean =>
    !!mailbox && (mailbox.id === moved.id || isInside(store.mailbox(mailbox.parentId ?? "")));
  return folderRows(store.mailboxes.peek())
    .map(({ mailbox }) => mailbox)
    .filter((mailbox) => !isInside(mailbox) && store.mayIn("mayCreateChild", mailbox.id));
}

/** Asks for a parent until the server accepts one, or the user cancels. */
async function chooseParent(app: App, store: MailStore, title: string, moved: Mailbox): Promise<void> {
  const current = moved.parentId ?? "";
  for (let [value, text] = [current, ""]; ;) {
    const options = new Map([["", t("topLevel")]]);
    for (const parent of possibleParents(store, moved))
      options.set(parent.id, folderLabel(parent, store.mailboxes.peek()));
    const field = { label: t("moveTo"), value, options: [...options] };
    const chosen = await app.ask({ title, text, action: t("move"), field });
    if (chosen === null || chosen === current) return;
    const parentId = chosen || null;
    const refusal = await setMailbox(store, { update: { [moved.id]: { parentId } } });
    if (!refusal) return app.notify(t("moved", { folder: options.get(chosen) ?? "" }));
    text = hasFolder(store, parentId, moved.name)
      ? t("folderExistsThere", { name: moved.name })
      : t("refused", { reason: failureReason(MethodError.of(refusal)) });
    value = chosen;
  }
}

/** Runs a change of a folder's path, and updates saved searches. For rules, see `Filters.followRenames`. */
async function changePath(app: App, store: MailStore, mailbox: Mailbox, title: string, change: () => Promise<void>) {
  if (!(await checkRules(app, store, mailbox, title))) return;
  const before = store.mailboxes.peek();
  await change();
  const own = store.isShared ? app.store.mailboxes.peek() : [];
  await SavedSearches.of(app.connection).followRename(before, store.mailboxes.peek(), own);
}

export function renameFolder(app: App, store: MailStore, mailbox: Mailbox): Promise<void> {
  const title = t("renameFolder");
  return changePath(app, store, mailbox, title, () => nameFolder(app, store, title, mailbox.parentId, mailbox));
}

export function moveFolder(app: App, store: MailStore, mailbox: Mailbox): Promise<void> {
  const title = t("moveFolder");
  return changePath(app, store, mailbox, title, () => chooseParent(app, store, title, mailbox));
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

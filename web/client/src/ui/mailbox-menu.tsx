/** Folder menu: rename, create a subfolder, delete, empty, apply rules. */
import { useSignal } from "@preact/signals";
import { newId } from "../jmap/outbox.ts";
import type { Id, Mailbox, SetResponse } from "../jmap/types.ts";
import { deletionObstacle, folderActions } from "../mail/rule-folders.ts";
import { quote, type Rule } from "../mail/rule-script.ts";
import { t } from "../texts/index.ts";
import { useApp } from "./context.ts";
import { IconButton } from "./icons.tsx";

export function MailboxMenu({ mailbox }: { mailbox: Mailbox }) {
  const app = useApp();
  const isOpen = useSignal(false);
  const isGarbage = mailbox.role === "trash" || mailbox.role === "junk";
  const { filters } = app;
  const rules = filters.enabledRules.value;
  if (mailbox.role && !isGarbage && rules.length === 0) return null;

  /** Returns true if the server made the change. */
  async function change(args: { create?: Record<Id, object>; update?: Record<Id, object>; destroy?: Id[] }) {
    isOpen.value = false;
    const response = await app.connection.call<SetResponse<Mailbox>>("Mailbox/set", { ...args });
    const refusal = Object.values({ ...response.notCreated, ...response.notUpdated, ...response.notDestroyed })[0];
    if (refusal?.type === "mailboxHasEmail") app.notify(t("folderNotEmpty"));
    else if (refusal) app.reportFailure(new Error(refusal.description ?? refusal.type));
    else if (args.destroy) app.openMailbox("inbox");
    await app.store.refreshMailboxes();
    return !refusal;
  }

  /** Finds what files into this folder, and warns about a script that the webmail cannot adjust. Null cancels. */
  async function checkRules(): Promise<Rule[] | null> {
    isOpen.value = false;
    if (!filters.isSupported) return [];
    // If this fails, the rules from the last load are checked.
    await filters.load().catch(() => {});
    const path = filters.paths.value.get(mailbox.id) ?? "";
    const foreign = filters.scripts.value?.foreign;
    const isMentioned = [quote(path), quote(`${path}/`).slice(0, -1)].some((text) => foreign?.text.includes(text));
    if (foreign && isMentioned && !confirm(t("folderInScript", { name: foreign.name }))) return null;
    return filters.enabledRules.value.filter((rule) => folderActions(rule).some((action) => action.path === path));
  }

  async function remove() {
    isOpen.value = false;
    // Before any question about rules, which would be pointless.
    await app.store.refreshMailboxes();
    const obstacle = deletionObstacle(mailbox.id, app.store.mailboxes.value);
    if (obstacle) return app.notify(t(obstacle));
    const affected = await checkRules();
    if (!affected) return;
    const names = affected.map(({ name }) => name).join(", ");
    if (affected.length > 0 && !confirm(t("folderInRules", { names }))) return;
    if (!(await change({ destroy: [mailbox.id] })) || affected.length === 0) return;
    await filters.enableRules(
      affected.map(({ id }) => id),
      false,
    );
  }

  function addChild() {
    const name = prompt(t("folderName"))?.trim();
    if (name) void change({ create: { [newId()]: { name, parentId: mailbox.id } } });
  }

  /** The rules follow the new name: see `Filters.followRenames`. */
  async function rename() {
    const name = prompt(t("folderName"), mailbox.name)?.trim();
    if (name && name !== mailbox.name && (await checkRules())) await change({ update: { [mailbox.id]: { name } } });
  }

  return (
    <span
      class="menu-anchor"
      onFocusOut={(event) => {
        if (!event.currentTarget.contains(event.relatedTarget as Node | null)) isOpen.value = false;
      }}
    >
      <IconButton icon="more" label={t("more")} onClick={() => (isOpen.value = !isOpen.value)} />
      {isOpen.value && (
        <div class="menu commands">
          {rules.length > 0 && (
            <button
              type="button"
              onClick={(event) => {
                // The dialog returns the focus to the menu's button, because this one disappears.
                event.currentTarget.closest(".menu-anchor")?.querySelector("button")?.focus();
                isOpen.value = false;
                app.appliedRules.value = rules;
              }}
            >
              {t("applyToThisFolder")}
            </button>
          )}
          {isGarbage && (
            <button
              type="button"
              onClick={() => {
                isOpen.value = false;
                void app.emptyMailbox(mailbox);
              }}
            >
              {t("emptyFolder")}
            </button>
          )}
          {!mailbox.role && (
            <>
              <button type="button" onClick={addChild}>
                {t("newSubfolder")}
              </button>
              <button type="button" onClick={() => void rename()}>
                {t("renameFolder")}
              </button>
              <button type="button" onClick={() => void remove().catch((error) => app.reportFailure(error))}>
                {t("deleteFolder")}
              </button>
            </>
          )}
        </div>
      )}
    </span>
  );
}

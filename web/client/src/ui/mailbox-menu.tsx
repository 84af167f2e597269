/** Things to do with a folder: rename it, make one in it, delete it, empty it. */
import { useSignal } from "@preact/signals";
import { newId } from "../jmap/outbox.ts";
import type { Id, Mailbox, SetResponse } from "../jmap/types.ts";
import { t } from "../texts/index.ts";
import { useApp } from "./context.ts";
import { IconButton } from "./icons.tsx";

export function MailboxMenu({ mailbox }: { mailbox: Mailbox }) {
  const app = useApp();
  const isOpen = useSignal(false);
  const isGarbage = mailbox.role === "trash" || mailbox.role === "junk";
  if (mailbox.role && !isGarbage) return null;

  async function change(args: { create?: Record<Id, object>; update?: Record<Id, object>; destroy?: Id[] }) {
    isOpen.value = false;
    const response = await app.connection.call<SetResponse<Mailbox>>("Mailbox/set", { ...args });
    const refusal = Object.values({ ...response.notCreated, ...response.notUpdated, ...response.notDestroyed })[0];
    if (refusal?.type === "mailboxHasEmail") app.notify(t("folderNotEmpty"));
    else if (refusal) app.reportFailure(new Error(refusal.description ?? refusal.type));
    else if (args.destroy) app.openMailbox("inbox");
    await app.store.refreshMailboxes();
  }

  function addChild() {
    const name = prompt(t("folderName"))?.trim();
    if (name) void change({ create: { [newId()]: { name, parentId: mailbox.id } } });
  }

  function rename() {
    const name = prompt(t("folderName"), mailbox.name)?.trim();
    if (name && name !== mailbox.name) void change({ update: { [mailbox.id]: { name } } });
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
          {isGarbage ? (
            <button
              type="button"
              onClick={() => {
                isOpen.value = false;
                void app.emptyMailbox(mailbox);
              }}
            >
              {t("emptyFolder")}
            </button>
          ) : (
            <>
              <button type="button" onClick={addChild}>
                {t("newSubfolder")}
              </button>
              <button type="button" onClick={rename}>
                {t("renameFolder")}
              </button>
              <button type="button" onClick={() => void change({ destroy: [mailbox.id] })}>
                {t("deleteFolder")}
              </button>
            </>
          )}
        </div>
      )}
    </span>
  );
}

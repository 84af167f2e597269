/** Folder picker for moving mail, and for copying it to another account, filtered by typing. */
import { useSignal } from "@preact/signals";
import { useEffect, useRef } from "preact/hooks";
import type { EmailSummary } from "../jmap/types.ts";
import { mailboxName } from "../mail/mailbox-name.ts";
import { t } from "../texts/index.ts";
import { useApp } from "./context.ts";
import { takeFocus } from "./focus.ts";
import { folderRows } from "./folder-tree.ts";
import { destinationName, mailboxIcon } from "./folders.tsx";
import { Icon } from "./icons.tsx";

/** Without `single`, it moves the selection or the open conversation. */
export function MoveMenu({ single, onClose }: { single?: EmailSummary; onClose?: () => void }) {
  const app = useApp();
  const typed = useSignal("");
  const chosen = useSignal(0);
  const menu = useRef<HTMLDivElement>(null);
  const keepsOriginal = useSignal(false);
  const { shown } = app;
  const commands = single ? app.commands.forMessage(single) : app.commands;
  const emails = () => (single ? [single] : app.moving.peek() === "conversation" ? app.openEmails : undefined);
  const mayMove = commands.may("mayRemoveItems", emails());
  const isCopy = keepsOriginal.value || !mayMove;
  const label = t(isCopy ? "copyTo" : "moveTo");
  // Only an address is compared with the accounts: a few letters of one would offer all of its folders.
  const text = typed.value.toLowerCase();
  const others = [app.store, ...app.shared.stores.value].filter((store) => store !== shown);
  const found = (isCopy ? others : [shown, ...others])
    .flatMap((store) =>
      folderRows(store.mailboxes.value).map(({ mailbox }) => ({
        store,
        mailbox,
        name: destinationName(store, mailbox, shown),
      })),
    )
    .filter(({ store, mailbox, name }) =>
      (text.includes("@") ? name : mailboxName(mailbox, store.mailboxes.value)).toLowerCase().includes(text),
    )
    .filter(({ store, mailbox }) => commands.accepts(store, mailbox, emails()));

  function close() {
    app.moving.value = null;
    onClose?.();
  }

  function pick(row: number) {
    const [target, moved] = [found[row], emails()];
    close();
    if (target) commands.file(target.store, target.mailbox, target.name, moved, isCopy);
  }

  useEffect(() => {
    const closeOutside = (event: PointerEvent) => {
      if (!menu.current?.contains(event.target as Node)) setTimeout(close);
    };
    document.addEventListener("pointerdown", closeOutside);
    return () => document.removeEventListener("pointerdown", closeOutside);
  }, []);

  function onKeyDown(event: KeyboardEvent) {
    const steps: Record<string, number> = { ArrowDown: 1, ArrowUp: -1 };
    const step = steps[event.key];
    if (step) chosen.value = (chosen.value + step + found.length) % Math.max(found.length, 1);
    else if (event.key === "Enter") pick(chosen.value);
    else if (event.key === "Escape") close();
    else return;
    event.preventDefault();
    event.stopPropagation();
  }

  return (
    <div class="menu" ref={menu}>
      <input
        type="text"
        role="combobox"
        aria-expanded="true"
        aria-controls="move-targets"
        aria-activedescendant={`move-${chosen.value}`}
        aria-label={label}
        placeholder={label}
        ref={takeFocus}
        onKeyDown={onKeyDown}
        onInput={(event) => {
          typed.value = event.currentTarget.value;
          chosen.value = 0;
        }}
      />
      <div role="listbox" id="move-targets" aria-label={t("folders")}>
        {found.map(({ store, mailbox }, row) => (
          // biome-ignore lint/a11y/useKeyWithClickEvents: the field above has the keys
          <div
            key={`${store.connection.accountId} ${mailbox.id}`}
            id={`move-${row}`}
            role="option"
            tabIndex={-1}
            aria-selected={row === chosen.value}
            onClick={() => pick(row)}
          >
            <Icon name={mailboxIcon(mailbox)} />
            <span dir="auto">{mailboxName(mailbox, store.mailboxes.value)}</span>
            {store !== shown && <small class="muted option-account">{store.connection.accountName}</small>}
          </div>
        ))}
      </div>
      {mayMove && others.length > 0 && (
        <label class="checkbox">
          <input
            type="checkbox"
            checked={keepsOriginal.value}
            onKeyDown={onKeyDown}
            onChange={(event) => {
              keepsOriginal.value = event.currentTarget.checked;
              chosen.value = 0;
            }}
          />
          {t("copyToOther")}
        </label>
      )}
    </div>
  );
}

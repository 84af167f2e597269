/** Folder picker for moving mail, filtered by typing. */
import { useSignal } from "@preact/signals";
import { useEffect, useRef } from "preact/hooks";
import { t } from "../texts/index.ts";
import { useApp } from "./context.ts";
import { takeFocus } from "./focus.ts";
import { folderRows, mailboxIcon, mailboxName } from "./folders.tsx";
import { Icon } from "./icons.tsx";

export function MoveMenu() {
  const app = useApp();
  const typed = useSignal("");
  const chosen = useSignal(0);
  const menu = useRef<HTMLDivElement>(null);
  const current = app.list.value?.query.mailboxId;
  const found = folderRows(app.store.mailboxes.value)
    .map(({ mailbox }) => mailbox)
    .filter((mailbox) => mailbox.role !== "drafts" && mailbox.id !== current)
    .filter((mailbox) => mailboxName(mailbox).toLowerCase().includes(typed.value.toLowerCase()));

  function close() {
    app.moving.value = null;
  }

  function pick(row: number) {
    const mailbox = found[row];
    const emails = app.moving.peek() === "conversation" ? app.openEmails : undefined;
    close();
    if (mailbox) app.commands.move(mailbox, t("moved", { folder: mailboxName(mailbox) }), emails);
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
        aria-label={t("moveTo")}
        placeholder={t("moveTo")}
        ref={takeFocus}
        onKeyDown={onKeyDown}
        onInput={(event) => {
          typed.value = event.currentTarget.value;
          chosen.value = 0;
        }}
      />
      <div role="listbox" id="move-targets" aria-label={t("folders")}>
        {found.map((mailbox, row) => (
          // biome-ignore lint/a11y/useKeyWithClickEvents: the field above has the keys
          <div
            key={mailbox.id}
            id={`move-${row}`}
            role="option"
            tabIndex={-1}
            aria-selected={row === chosen.value}
            onClick={() => pick(row)}
          >
            <Icon name={mailboxIcon(mailbox)} />
            <span dir="auto">{mailboxName(mailbox)}</span>
          </div>
        ))}
      </div>
    </div>
  );
}

/** Dialog that adds, changes or removes the link at the editor's selection. */
import { useSignal } from "@preact/signals";
import { useLayoutEffect, useMemo, useRef } from "preact/hooks";
import type Squire from "squire-rte";
import { linkTarget } from "../mail/addresses.ts";
import { escapeHtml } from "../mail/drafts.ts";
import { t } from "../texts/index.ts";
import { ComposerDialog } from "./composer-dialog.tsx";

/** The selection, widened to the whole link if it is within one. */
function selectedLink(editor: Squire): { range: Range; href: string | null } {
  const range = editor.getSelection().cloneRange();
  const node = range.commonAncestorContainer;
  const link = (node instanceof Element ? node : node.parentElement)?.closest("a");
  if (link) range.selectNode(link);
  return { range, href: link?.getAttribute("href") ?? null };
}

export function LinkDialog({ editor, onClose }: { editor: Squire; onClose: () => void }) {
  const { range, href } = useMemo(() => selectedLink(editor), []);
  const isWrong = useSignal(false);
  const address = useRef<HTMLInputElement>(null);
  useLayoutEffect(() => address.current?.focus(), []);

  function finish(edit: () => void) {
    // The editor cannot take the focus while the dialog is open.
    address.current?.closest("dialog")?.close();
    onClose();
    editor.focus();
    editor.setSelection(range);
    edit();
  }

  function save(form: HTMLFormElement) {
    const fields = new FormData(form);
    const typed = String(fields.get("address")).trim();
    const target = linkTarget(typed);
    isWrong.value = !target;
    if (!target) return;
    const text = String(fields.get("text") ?? "").trim() || typed;
    const html = `<a href="${escapeHtml(target)}">${escapeHtml(text)}</a>`;
    finish(() => (range.collapsed ? editor.insertHTML(html) : editor.makeLink(target)));
  }

  return (
    <ComposerDialog title={t("link")} onClose={onClose} onSubmit={save}>
      <label>
        {t("linkPrompt")}
        <input ref={address} name="address" inputmode="url" autocomplete="off" dir="ltr" defaultValue={href ?? ""} />
      </label>
      {range.collapsed && (
        <label>
          {t("linkText")}
          <input name="text" autocomplete="off" dir="auto" />
        </label>
      )}
      {isWrong.value && (
        <p class="warning" role="alert">
          {t("linkInvalid")}
        </p>
      )}
      <div class="buttons">
        <button type="submit" class="primary">
          {t("save")}
        </button>
        {href !== null && (
          <button type="button" onClick={() => finish(() => editor.removeLink())}>
            {t("removeLink")}
          </button>
        )}
      </div>
    </ComposerDialog>
  );
}

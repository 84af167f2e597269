/** List of keyboard shortcuts. */
import { useEffect, useRef } from "preact/hooks";
import { SHORTCUTS } from "../keyboard.ts";
import { t } from "../texts/index.ts";
import { useApp } from "./context.ts";
import { IconButton } from "./icons.tsx";

export function Help() {
  const app = useApp();
  const dialog = useRef<HTMLDialogElement>(null);
  useEffect(() => dialog.current?.showModal(), []);
  const close = () => (app.isHelpOpen.value = false);
  return (
    <dialog ref={dialog} class="help" aria-label={t("keyboard")} onClose={close}>
      <header>
        <h2>{t("keyboard")}</h2>
        <IconButton icon="close" label={t("close")} onClick={close} />
      </header>
      <dl>
        {SHORTCUTS.map(({ keys, label }) => (
          <div key={keys}>
            <dt>
              <kbd>{keys}</kbd>
            </dt>
            <dd>{t(label)}</dd>
          </div>
        ))}
        <div>
          <dt>
            <kbd>↑ ↓ ␣</kbd>
          </dt>
          <dd>{t("key.scroll")}</dd>
        </div>
        <div>
          <dt>
            <kbd>↑ ↓ ← →</kbd>
          </dt>
          <dd>{t("key.folders")}</dd>
        </div>
        <div>
          <dt>
            <kbd>g</kbd> <kbd>i s t d</kbd>
          </dt>
          <dd>{t("key.goTo")}</dd>
        </div>
      </dl>
    </dialog>
  );
}

/** Page for everything that acts on incoming mail: out of office, forwarding and rules. */
import { useSignal } from "@preact/signals";
import { useEffect } from "preact/hooks";
import { t } from "../texts/index.ts";
import { BlockedSenders } from "./blocked-senders.tsx";
import { useApp } from "./context.ts";
import { ForwardingForm } from "./forwarding-form.tsx";
import { IconButton } from "./icons.tsx";
import { RuleList } from "./rule-list.tsx";
import { VacationForm } from "./vacation-form.tsx";

export function FiltersView() {
  const app = useApp();
  const hasFailed = useSignal(false);
  const scripts = app.filters.scripts.value;
  function load() {
    hasFailed.value = false;
    app.filters.load().catch(() => (hasFailed.value = true));
  }
  useEffect(load, []);
  return (
    <main class="settings">
      <header>
        <IconButton icon="back" label={t("back")} onClick={() => app.openMailbox("inbox")} />
        <h1>{t("filters")}</h1>
      </header>
      {hasFailed.value && (
        <p class="reminder warning" role="alert">
          <span>{t("loadFailed")}</span>
          <button type="button" onClick={load}>
            {t("tryAgain")}
          </button>
        </p>
      )}
      {scripts && (
        <>
          <VacationForm />
          <ForwardingForm />
          <RuleList scripts={scripts} />
          <BlockedSenders rules={scripts.rules} />
        </>
      )}
    </main>
  );
}

/** Dialog that applies rules to the mail that is already in a folder. */
import { useSignal } from "@preact/signals";
import { useEffect } from "preact/hooks";
import { reasonText } from "../failure-reason.ts";
import type { ApplyProgress } from "../mail/filters.ts";
import { missingFolders, relinkFolders } from "../mail/rule-folders.ts";
import type { Rule } from "../mail/rule-script.ts";
import { formatCount, t } from "../texts/index.ts";
import { useApp } from "./context.ts";
import { Dialog } from "./dialog.tsx";
import { FolderSelect } from "./folder-select.tsx";
import { saveFailure } from "./setting-form.tsx";

function Counts({
  progress: { examined, remaining, filed, flagged, failed, firstFailureReason },
}: {
  progress: ApplyProgress;
}) {
  return (
    <>
      <p>{t("applyExamined", { count: formatCount(examined), total: formatCount(examined + remaining) })}</p>
      <p>{t("applyCounts", { filed: formatCount(filed), flagged: formatCount(flagged) })}</p>
      {failed > 0 && (
        <p class="warning">
          {t("applyFailed", { count: formatCount(failed), reason: reasonText(firstFailureReason ?? {}) })}
        </p>
      )}
    </>
  );
}

export function ApplyDialog({ rules }: { rules: Rule[] }) {
  const app = useApp();
  const mailboxId = useSignal(app.mailbox.peek()?.id ?? "");
  const running = useSignal<AbortController | null>(null);
  const progress = useSignal<ApplyProgress | null>(null);
  const failure = useSignal("");
  const close = () => (app.appliedRules.value = null);
  useEffect(() => () => running.peek()?.abort(), []);

  const counts = progress.value;
  const isFinished = !running.value && !failure.value && counts?.remaining === 0;

  async function run() {
    // The server files by path here, so a missing folder's successor would get the mail.
    const paths = app.filters.paths.peek();
    const missing = rules.flatMap((rule) => missingFolders(relinkFolders(rule, paths), paths));
    const path = [...paths.values()].find((existing) => missing.includes(existing));
    if (path) {
      failure.value = t("ruleFolderMissing", { path });
      return;
    }
    const stop = new AbortController();
    running.value = stop;
    progress.value = null;
    failure.value = "";
    app.unsaved.add(stop);
    try {
      await app.filters.apply(rules, mailboxId.value, (total) => (progress.value = total), stop.signal);
    } catch (error) {
      failure.value = saveFailure(error);
    }
    app.unsaved.delete(stop);
    running.value = null;
    app.sync().catch(() => {});
  }

  /** One button starts, stops and closes, so that it keeps the focus throughout. */
  function submit(event: SubmitEvent) {
    event.preventDefault();
    if (running.value) running.value.abort();
    else if (isFinished) close();
    else void run();
  }

  return (
    <Dialog title={t("applyTitle")} onClose={close}>
      <form class="fields" onSubmit={submit}>
        <p>{t("applyRules", { names: rules.map(({ name }) => name).join(", ") })}</p>
        <FolderSelect
          value={mailboxId.value}
          disabled={running.value !== null}
          onChange={(id) => {
            mailboxId.value = id;
            progress.value = null;
          }}
        />
        <p class="hint">{t("applyHint")}</p>
        {running.value && (
          <progress
            aria-label={t("applyTitle")}
            {...(counts ? { value: counts.examined, max: counts.examined + counts.remaining } : {})}
          />
        )}
        <div role="status" aria-busy={running.value !== null}>
          {counts && !running.value && <strong>{t(isFinished ? "applyFinished" : "applyStopped")}</strong>}
          {counts && <Counts progress={counts} />}
        </div>
        <p class="form-message" role="alert">
          {failure.value}
        </p>
        <p class="buttons">
          <button type="submit" class="primary" autofocus>
            {t(running.value ? "stop" : isFinished ? "done" : "applyNow")}
          </button>
        </p>
      </form>
    </Dialog>
  );
}

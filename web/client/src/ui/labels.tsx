/** Shows and changes the labels of mail. */
import { useSignal } from "@preact/signals";
import type { EmailSummary } from "../jmap/types.ts";
import type { NameChanges } from "../mail/changes.ts";
import { keywordOfLabel, labelName, labelsOf } from "../mail/labels.ts";
import { t } from "../texts/index.ts";
import { useApp } from "./context.ts";
import { Dialog } from "./dialog.tsx";

/** The labels of a conversation. Each lists all mail that has it. */
export function LabelLinks({ emails }: { emails: EmailSummary[] }) {
  const app = useApp();
  const labels = labelsOf(emails);
  if (labels.length === 0) return null;
  return (
    <p class="label-links">
      {labels.map((keyword) => {
        const name = labelName(keyword);
        // Another client's keyword may not follow our encoding, and a phrase cannot contain a quote.
        const isNamed = keywordOfLabel(name) === keyword && !name.includes('"');
        const query = isNamed ? `label:"${name}"` : `keyword:${keyword}`;
        return (
          <button key={keyword} type="button" class="label" dir="auto" onClick={() => app.search(query)}>
            {name}
          </button>
        );
      })}
    </p>
  );
}

export function LabelDialog({ emails, onClose }: { emails: EmailSummary[] | undefined; onClose: () => void }) {
  const app = useApp();
  const changes = useSignal<NameChanges>({});
  const name = useSignal("");
  const targets = emails ?? app.targets;
  const added = keywordOfLabel(name.value);
  const isInvalid = !added && name.value.trim() !== "";
  return (
    <Dialog title={t("labels")} onClose={onClose}>
      <form
        class="fields question"
        onSubmit={(event) => {
          event.preventDefault();
          if (isInvalid) return;
          onClose();
          app.commands.label({ ...changes.value, ...(added && { [added]: true }) }, emails);
        }}
      >
        <div>
          {labelsOf(app.shown.loadedEmails).map((keyword) => {
            const count = targets.filter((email) => keyword in email.keywords).length;
            return (
              <label key={keyword} class="checkbox">
                <input
                  type="checkbox"
                  checked={changes.value[keyword] ?? (count > 0 && count === targets.length)}
                  indeterminate={!(keyword in changes.value) && count > 0 && count < targets.length}
                  onChange={(event) => (changes.value = { ...changes.value, [keyword]: event.currentTarget.checked })}
                />
                <bdi>{labelName(keyword)}</bdi>
              </label>
            );
          })}
        </div>
        <label>
          {t("newLabel")}
          <input dir="auto" autofocus onInput={(event) => (name.value = event.currentTarget.value)} />
        </label>
        {isInvalid && (
          <p role="alert" class="warning">
            {t("invalidLabel")}
          </p>
        )}
        <p class="buttons">
          <button type="submit" class="primary">
            {t("done")}
          </button>
          <button type="button" onClick={onClose}>
            {t("cancel")}
          </button>
        </p>
      </form>
    </Dialog>
  );
}

/** Shows and changes the labels of mail. */
import { useSignal } from "@preact/signals";
import type { EmailSummary } from "../jmap/types.ts";
import type { NameChanges } from "../mail/changes.ts";
import { keywordOfLabel, labelName, labelsOf } from "../mail/labels.ts";
import { SearchLink } from "../search/search-link.tsx";
import { t } from "../texts/index.ts";
import { useLabels } from "./account-labels.ts";
import { useApp } from "./context.ts";
import { Dialog } from "./dialog.tsx";
import { Icon } from "./icons.tsx";

/** Some programs invent a keyword for each message. */
const SIDEBAR_LABELS_MAX = 20;

function queryOf(keyword: string): string {
  const name = labelName(keyword);
  // Another client's keyword may not follow our encoding, and a phrase cannot contain a quote.
  return keywordOfLabel(name) === keyword && !name.includes('"') ? `label:"${name}"` : `keyword:${keyword}`;
}

const byName = (a: string, b: string) => labelName(a).localeCompare(labelName(b));

/** The labels of the user's own account. */
export function SidebarLabels({ onPick }: { onPick: () => void }) {
  const { all, searched } = useLabels(useApp().store);
  const limit = useSignal(SIDEBAR_LABELS_MAX);
  if (all.length === 0) return null;
  return (
    <ul class="side-labels" aria-label={t("labels")}>
      {all
        .sort(byName)
        .slice(0, limit.value)
        .map((keyword) => (
          <li key={keyword}>
            <SearchLink query={queryOf(keyword) + (searched.includes(keyword) ? "" : " in:anywhere")} onPick={onPick}>
              <Icon name="label" />
              <span class="folder-name" dir="auto">
                {labelName(keyword)}
              </span>
            </SearchLink>
          </li>
        ))}
      {all.length > limit.value && (
        <li>
          <button type="button" class="quiet folder-new" onClick={() => (limit.value = Number.POSITIVE_INFINITY)}>
            <Icon name="down" />
            {t("more")}
          </button>
        </li>
      )}
    </ul>
  );
}

/** The labels of a conversation. Each lists all mail that has it. */
export function LabelLinks({ emails }: { emails: EmailSummary[] }) {
  const app = useApp();
  const labels = labelsOf(emails);
  if (labels.length === 0) return null;
  return (
    <p class="label-links">
      {labels.map((keyword) => (
        <button key={keyword} type="button" class="label" dir="auto" onClick={() => app.search(queryOf(keyword))}>
          {labelName(keyword)}
        </button>
      ))}
    </p>
  );
}

export function LabelDialog({ emails, onClose }: { emails: EmailSummary[] | undefined; onClose: () => void }) {
  const app = useApp();
  const changes = useSignal<NameChanges>({});
  const name = useSignal("");
  const targets = emails ?? app.targets;
  // The server may not have listed a label yet that was just added.
  const labels = new Set([...useLabels(app.shown).all, ...labelsOf(app.shown.loadedEmails)]);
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
          {[...labels].sort(byName).map((keyword) => {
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

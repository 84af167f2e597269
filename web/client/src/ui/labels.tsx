/** Shows and changes the labels of mail. */
import { useSignal } from "@preact/signals";
import { useEffect } from "preact/hooks";
import type { EmailSummary } from "../jmap/types.ts";
import type { NameChanges } from "../mail/changes.ts";
import { keywordFor, loadDefinitions } from "../mail/label-definitions.ts";
import { definitionOf, labelName, labelsOf } from "../mail/labels.ts";
import { labelTerm } from "../search/label-terms.ts";
import { SearchLink } from "../search/search-link.tsx";
import { t } from "../texts/index.ts";
import { useLabels } from "./account-labels.ts";
import { useApp } from "./context.ts";
import { Dialog } from "./dialog.tsx";
import { Icon } from "./icons.tsx";
import { createLabel } from "./label-commands.ts";

/** Some programs invent a keyword for each message. */
const SIDEBAR_LABELS_MAX = 20;

export function LabelIcon({ colour = "none" }: { colour: string | undefined }) {
  return (
    <span class="label-icon" data-colour={colour}>
      <Icon name="label" isFilled={colour !== "none"} />
    </span>
  );
}

/** The labels of the user's own account. */
export function SidebarLabels({ onPick }: { onPick: () => void }) {
  const { store } = useApp();
  const { all, unsearched } = useLabels(store);
  // Changes are not pushed, but a user who has made one in another browser has left this window.
  useEffect(() => {
    const load = () => void loadDefinitions(store).catch(() => {});
    load();
    addEventListener("focus", load);
    return () => removeEventListener("focus", load);
  }, [store]);
  const limit = useSignal(SIDEBAR_LABELS_MAX);
  if (all.length === 0) return null;
  return (
    <ul class="side-labels" aria-label={t("labels")}>
      {all.slice(0, limit.value).map((keyword) => (
        <li key={keyword}>
          <SearchLink query={labelTerm(keyword) + (unsearched.includes(keyword) ? " in:anywhere" : "")} onPick={onPick}>
            <LabelIcon colour={definitionOf(keyword)?.color} />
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
        <button
          key={keyword}
          type="button"
          class="label"
          dir="auto"
          data-colour={definitionOf(keyword)?.color}
          onClick={() => app.search(labelTerm(keyword))}
        >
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
  const labels = [...new Set([...useLabels(app.shown).all, ...labelsOf(app.shown.loadedEmails)])];
  const added = keywordFor(name.value, labels);
  const isInvalid = !added && name.value.trim() !== "";
  return (
    <Dialog title={t("labels")} onClose={onClose}>
      <form
        class="fields question"
        onSubmit={(event) => {
          event.preventDefault();
          if (isInvalid) return;
          onClose();
          if (added) createLabel(app, added, name.value);
          app.commands.label({ ...changes.value, ...(added && { [added]: true }) }, emails);
        }}
      >
        <div>
          {labels.map((keyword) => {
            const count = targets.filter((email) => keyword in email.keywords).length;
            return (
              <label key={keyword} class="checkbox">
                <input
                  type="checkbox"
                  checked={changes.value[keyword] ?? (count > 0 && count === targets.length)}
                  indeterminate={!(keyword in changes.value) && count > 0 && count < targets.length}
                  onChange={(event) => (changes.value = { ...changes.value, [keyword]: event.currentTarget.checked })}
                />
                <LabelIcon colour={definitionOf(keyword)?.color} />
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

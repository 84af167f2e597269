/** The search form. It writes a query, which can then be edited, bookmarked or saved. */

import { useSignal } from "@preact/signals";
import { useMemo } from "preact/hooks";
import { useSuggestions } from "../contacts/entry-points.tsx";
import { withoutDuplicates } from "../mail/addresses.ts";
import { rankAddresses } from "../mail/contacts.ts";
import { t } from "../texts/index.ts";
import { useApp } from "../ui/context.ts";
import { Dialog } from "../ui/dialog.tsx";
import { folderLabel } from "../ui/folder-select.tsx";
import { folderRows } from "../ui/folder-tree.ts";
import { TypedDate } from "../ui/formats.tsx";
import { findMailbox, folderTerm } from "./folders.ts";
import { type FormValues, formValuesOf, queryOf } from "./form-values.ts";
import { PersonField } from "./person-field.tsx";

export function SearchForm({ query, onClose }: { query: string; onClose: () => void }) {
  const app = useApp();
  const values = useSignal(formValuesOf(query));
  const known = useSuggestions();
  const people = useMemo(() => {
    const senders = rankAddresses(app.shown.loadedEmails.flatMap(({ from }) => from ?? []));
    return withoutDuplicates([...known.filter(({ members }) => !members), ...senders]);
  }, [known]);
  const set = (field: keyof FormValues) => (value: string) => (values.value = { ...values.value, [field]: value });
  const bind = (field: keyof FormValues) => ({
    value: values.value[field],
    onInput: (event: { currentTarget: HTMLInputElement }) => set(field)(event.currentTarget.value),
  });
  return (
    <Dialog title={t("searchForm")} onClose={onClose}>
      <form
        class="fields search-form"
        onSubmit={(event) => {
          event.preventDefault();
          app.search(queryOf(values.value));
          onClose();
        }}
      >
        <label>
          {t("searchWords")}
          <input dir="auto" autofocus {...bind("words")} />
        </label>
        <PersonField label={t("from")} people={people} value={values.value.from} onChange={set("from")} />
        <PersonField label={t("to")} people={people} value={values.value.to} onChange={set("to")} />
        <label>
          {t("subject")}
          <input dir="auto" {...bind("subject")} />
        </label>
        <FolderField value={values.value.in} onChange={set("in")} />
        <div class="field-pair">
          <label>
            {t("searchSince")}
            <input type="date" {...bind("after")} />
            <TypedDate value={values.value.after} />
          </label>
          <label>
            {t("searchUntil")}
            <input type="date" min={values.value.after} {...bind("until")} />
            <TypedDate value={values.value.until} />
          </label>
        </div>
        <label class="checkbox">
          <input
            type="checkbox"
            checked={values.value.has !== ""}
            onChange={(event) => set("has")(event.currentTarget.checked ? "attachment" : "")}
          />
          {t("hasAttachment")}
        </label>
        <p class="buttons">
          <button type="submit" class="primary">
            {t("searchAction")}
          </button>
          <button type="button" onClick={onClose}>
            {t("cancel")}
          </button>
        </p>
      </form>
    </Dialog>
  );
}

/** A name selects that folder in every account, so each name is offered once. */
function FolderField({ value, onChange }: { value: string; onChange: (term: string) => void }) {
  const app = useApp();
  const labels = new Map([
    ["", t("searchUsualFolders")],
    ["anywhere", t("searchAllFolders")],
  ]);
  let chosen: string | undefined;
  for (const store of [app.store, ...app.shared.stores.value]) {
    const all = store.mailboxes.value;
    for (const { mailbox } of folderRows(all)) labels.set(folderTerm(mailbox, all), folderLabel(mailbox, all));
    const named = findMailbox(all, value.replaceAll('"', ""), value.includes('"'));
    chosen ??= named && folderTerm(named, all);
  }
  if (labels.has(value) || !chosen) chosen = value;
  if (!labels.has(chosen)) labels.set(chosen, chosen);
  return (
    <label>
      {t("folder")}
      <select aria-label={t("folder")} value={chosen} onChange={(event) => onChange(event.currentTarget.value)}>
        {[...labels].map(([term, label]) => (
          <option key={term} value={term}>
            {label}
          </option>
        ))}
      </select>
    </label>
  );
}

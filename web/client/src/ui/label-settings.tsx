/** The places where labels are managed: Settings, the menu above a label's mail, and the rule editor. */
import { useSignal } from "@preact/signals";
import { useRef } from "preact/hooks";
import { keywordFor } from "../mail/label-definitions.ts";
import { definitionOf, labelName } from "../mail/labels.ts";
import { isLabelQuery } from "../search/label-terms.ts";
import { t } from "../texts/index.ts";
import { useLabels } from "./account-labels.ts";
import { CommandMenu, type MenuCommand } from "./command-menu.tsx";
import { useApp } from "./context.ts";
import { Dialog } from "./dialog.tsx";
import { Icon, IconButton } from "./icons.tsx";
import { createLabel, deleteLabel, saveLabel } from "./label-commands.ts";
import { LabelIcon } from "./labels.tsx";
import { Group } from "./settings-group.tsx";

const COLOURS = ["none", "red", "orange", "yellow", "green", "blue", "purple", "grey"] as const;

/** An empty `keyword` creates a label. */
function LabelEditor({ keyword, onClose }: { keyword: string; onClose: () => void }) {
  const app = useApp();
  const { all } = useLabels(app.store);
  const name = useSignal(labelName(keyword));
  const colour = useSignal(definitionOf(keyword)?.color ?? "none");
  // Another client's keyword may be no valid name here, and can still get a colour.
  const named = name.value === labelName(keyword) ? keyword : keywordFor(name.value, all);
  const problem = !named ? "invalidLabel" : named !== keyword && all.includes(named) ? "nameTaken" : null;
  function submit(event: SubmitEvent) {
    event.preventDefault();
    if (!named || problem) return;
    onClose();
    const label = { keyword: keyword || named, name: name.value.trim(), color: colour.value };
    saveLabel(app, label).catch((error) => app.reportFailure(error));
  }
  return (
    <Dialog title={t(keyword ? "editLabel" : "newLabel")} onClose={onClose}>
      <form class="fields question" onSubmit={submit}>
        <label>
          {t("name")}
          <input
            dir="auto"
            autofocus
            required
            value={name.value}
            onInput={(event) => (name.value = event.currentTarget.value)}
          />
        </label>
        {problem && name.value.trim() && (
          <p role="alert" class="warning">
            {t(problem)}
          </p>
        )}
        <fieldset class="swatches">
          <legend>{t("labelColour")}</legend>
          {COLOURS.map((option) => (
            <input
              key={option}
              type="radio"
              name="colour"
              data-colour={option}
              aria-label={t(`colour.${option}`)}
              title={t(`colour.${option}`)}
              checked={colour.value === option}
              onChange={() => (colour.value = option)}
            />
          ))}
        </fieldset>
        <p class="buttons">
          <button type="submit" class="primary">
            {t("save")}
          </button>
          <button type="button" onClick={onClose}>
            {t("cancel")}
          </button>
        </p>
      </form>
    </Dialog>
  );
}

export function LabelSettings() {
  const app = useApp();
  const edited = useSignal<string | null>(null);
  const addButton = useRef<HTMLButtonElement>(null);
  const remove = (keyword: string) => {
    // The dialog returns the focus here, as the label's own button may be gone.
    addButton.current?.focus({ preventScroll: true });
    deleteLabel(app, keyword).catch((error) => app.reportFailure(error));
  };
  return (
    <Group title={t("labels")}>
      <ul class="label-list">
        {useLabels(app.store).all.map((keyword) => {
          const name = labelName(keyword);
          return (
            <li key={keyword}>
              <LabelIcon colour={definitionOf(keyword)?.color} />
              <bdi>{name}</bdi>
              <IconButton icon="drafts" label={t("editItem", { name })} onClick={() => (edited.value = keyword)} />
              <IconButton icon="trash" label={t("ruleDelete", { name })} onClick={() => remove(keyword)} />
            </li>
          );
        })}
      </ul>
      <p class="buttons">
        <button ref={addButton} type="button" onClick={() => (edited.value = "")}>
          <Icon name="plus" />
          {t("newLabel")}
        </button>
      </p>
      {edited.value !== null && <LabelEditor keyword={edited.value} onClose={() => (edited.value = null)} />}
    </Group>
  );
}

/** Empty unless `query` lists the mail of one label. */
export function LabelMenu({ query }: { query: string }) {
  const app = useApp();
  const isEditing = useSignal(false);
  const keyword = useLabels(app.store).all.find((keyword) => isLabelQuery(query, keyword));
  if (!keyword) return null;
  const commands: MenuCommand[] = [
    [t("editLabel"), () => (isEditing.value = true)],
    [t("deleteLabel"), () => deleteLabel(app, keyword).catch((error) => app.reportFailure(error))],
  ];
  return (
    <>
      <CommandMenu class="icon-button" label={t("more")} commands={commands}>
        <Icon name="more" />
      </CommandMenu>
      {isEditing.value && <LabelEditor keyword={keyword} onClose={() => (isEditing.value = false)} />}
    </>
  );
}

/** Required choice of a label, with a button that creates one. */
export function LabelSelect({ value, onChange }: { value: string; onChange: (keyword: string) => void }) {
  const app = useApp();
  const { all } = useLabels(app.store);
  async function create(text = ""): Promise<void> {
    const name = await app.ask({
      title: t("newLabel"),
      text,
      action: t("create"),
      field: { label: t("name"), value: "" },
    });
    if (!name) return;
    const keyword = keywordFor(name, all);
    if (!keyword) return create(t("invalidLabel"));
    createLabel(app, keyword, name);
    onChange(keyword);
  }
  return (
    <>
      <select aria-label={t("label")} required value={value} onChange={(event) => onChange(event.currentTarget.value)}>
        {!all.includes(value) && <option value={value}>{labelName(value) || t("chooseLabel")}</option>}
        {all.map((keyword) => (
          <option key={keyword} value={keyword}>
            {labelName(keyword)}
          </option>
        ))}
      </select>
      <button type="button" onClick={() => void create()}>
        {t("newLabel")}
      </button>
    </>
  );
}

/** Form for a setting that is stored on the server, where another tab or program may change it at any time. */
import { type ReadonlySignal, useSignal } from "@preact/signals";
import type { ComponentChildren } from "preact";
import { useLayoutEffect, useRef } from "preact/hooks";
import { failureReason } from "../failure-reason.ts";
import { EditConflict } from "../mail/filters.ts";
import { t } from "../texts/index.ts";
import { useApp } from "./context.ts";

/** Input that the user must correct; the message says how. */
export class InvalidInput extends Error {}

export function saveFailure(error: unknown): string {
  if (error instanceof InvalidInput) return error.message;
  return error instanceof EditConflict ? t("editConflict") : t("refused", { reason: failureReason(error) });
}

interface SettingFormProps<Stored, Fields> {
  label: string;
  stored: ReadonlySignal<Stored | null>;
  fieldsOf: (stored: Stored) => Fields;
  /** `base` is the stored value that the user started from. */
  save: (fields: Fields, base: Stored) => Promise<void>;
  children: (fields: Fields, edit: (change: Partial<Fields>) => void) => ComponentChildren;
}

/** Follows the stored value until the user edits a field. */
export function SettingForm<Stored, Fields>({
  label,
  stored,
  fieldsOf,
  save,
  children,
}: SettingFormProps<Stored, Fields>) {
  const app = useApp();
  const form = useRef<HTMLFormElement>(null);
  const draft = useSignal<{ fields: Fields; base: Stored } | null>(null);
  const failure = useSignal("");
  const isEdited = draft.value !== null;
  const isChanged =
    draft.value !== null && JSON.stringify(draft.value.fields) !== JSON.stringify(fieldsOf(draft.value.base));

  useLayoutEffect(() => {
    if (isChanged) app.unsavedForms.add(draft);
    return () => void app.unsavedForms.delete(draft);
  }, [isChanged]);

  if (!stored.value) return null;
  const shown = draft.value ?? { fields: fieldsOf(stored.value), base: stored.value };

  function edit(change: Partial<Fields>) {
    const before = draft.value ?? shown;
    draft.value = { ...before, fields: { ...before.fields, ...change } };
  }

  function reset() {
    // The buttons disappear, and would take the focus with them.
    if (document.activeElement?.matches("button") && form.current?.contains(document.activeElement)) {
      form.current.querySelector("input")?.focus();
    }
    draft.value = null;
    failure.value = "";
  }

  async function submit(event: SubmitEvent) {
    event.preventDefault();
    const saved = draft.value;
    if (!saved) return;
    failure.value = "";
    const rebase = () => {
      if (draft.value && stored.value) draft.value = { ...draft.value, base: stored.value };
    };
    try {
      await save(saved.fields, saved.base);
      app.notify(t("saved"));
      if (draft.value === saved) reset();
      else rebase();
    } catch (error) {
      failure.value = saveFailure(error);
      if (error instanceof EditConflict) rebase();
    }
  }

  return (
    <form ref={form} class="fields" aria-label={label} onSubmit={(event) => void submit(event)}>
      {children(shown.fields, edit)}
      <p class="form-message" role="alert">
        {failure.value}
      </p>
      {isEdited && (
        <p class="buttons">
          <button type="submit" class="primary">
            {t("save")}
          </button>
          <button type="button" onClick={reset}>
            {t("cancel")}
          </button>
        </p>
      )}
    </form>
  );
}

interface CheckboxProps {
  label: string;
  checked: boolean;
  onChange: (checked: boolean) => void;
}

export function Checkbox({ label, checked, onChange }: CheckboxProps) {
  return (
    <label class="checkbox">
      <input type="checkbox" checked={checked} onChange={(event) => onChange(event.currentTarget.checked)} />
      {label}
    </label>
  );
}

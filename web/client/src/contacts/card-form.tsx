/** The frame that the forms for a contact and for a group share: saving, refusals, and the guard for unsaved changes. */
import { useSignal } from "@preact/signals";
import type { ComponentChildren } from "preact";
import { useLayoutEffect, useRef } from "preact/hooks";
import type { Id } from "../jmap/types.ts";
import { t } from "../texts/index.ts";
import { useApp } from "../ui/context.ts";
import { AddressBook } from "./address-book.ts";
import { type Card, titleOf } from "./card.ts";
import { patchBetween } from "./form-values.ts";
import { refusalReason } from "./refusals.ts";

export interface EditorProps {
  /** Has no id if it is new. */
  original: Card & { id?: Id };
  /** Receives the id of the saved card, or nothing if the form is canceled. */
  onClose: (id?: Id) => void;
}

interface CardFormProps extends EditorProps {
  title: string;
  edited: Card;
  /** Reason why the card cannot be saved as it is. */
  problem?: string;
  children: ComponentChildren;
}

export function CardForm({ title, original, edited, problem, onClose, children }: CardFormProps) {
  const app = useApp();
  const form = useRef<HTMLFormElement>(null);
  const failure = useSignal("");
  const isSaving = useSignal(false);
  const patch = patchBetween(original, edited);
  const isChanged = Object.keys(patch).length > 0;
  useLayoutEffect(() => form.current?.querySelector("input")?.focus(), []);
  useLayoutEffect(() => {
    if (isChanged) app.unsavedForms.add(form);
    return () => void app.unsavedForms.delete(form);
  }, [isChanged]);

  async function save() {
    failure.value = problem ?? (titleOf(edited) ? "" : t("contactEmpty"));
    if (failure.value || isSaving.value) return;
    isSaving.value = true;
    const book = AddressBook.of(app.store);
    try {
      if (original.id) await book.update(original.id, patch);
      const id = original.id ?? (await book.create(edited));
      // The user may have gone on to something else meanwhile.
      if (form.current) onClose(id);
    } catch (error) {
      failure.value = refusalReason(error);
      if (!form.current) app.notify(failure.value);
    }
    isSaving.value = false;
  }

  return (
    <form
      ref={form}
      class="fields"
      aria-label={title}
      onSubmit={(event) => {
        event.preventDefault();
        void save();
      }}
    >
      <h2>{title}</h2>
      <fieldset disabled={isSaving.value}>{children}</fieldset>
      {failure.value && (
        <p class="warning" role="alert">
          {failure.value}
        </p>
      )}
      <p class="buttons">
        <button type="submit" class="primary">
          {t(isSaving.value ? "saving" : "save")}
        </button>
        <button type="button" onClick={() => onClose()}>
          {t("cancel")}
        </button>
      </p>
    </form>
  );
}

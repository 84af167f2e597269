/** Asks for a confirmation, a line of text, or a choice. */
import { useLayoutEffect, useRef } from "preact/hooks";
import type { Question } from "../app.ts";
import { t } from "../texts/index.ts";
import { Dialog } from "./dialog.tsx";

export function QuestionDialog({ question, answer }: { question: Question; answer: (text: string | null) => void }) {
  const { title, text, action, field } = question;
  const input = useRef<HTMLInputElement>(null);
  const choice = useRef<HTMLSelectElement>(null);
  useLayoutEffect(() => input.current?.select(), []);
  return (
    <Dialog title={title} onClose={() => answer(null)}>
      <form
        class="fields question"
        onSubmit={(event) => {
          event.preventDefault();
          answer((input.current ?? choice.current)?.value.trim() ?? "");
        }}
      >
        {field && (
          // biome-ignore lint/a11y/noLabelWithoutControl: both branches are controls
          <label>
            {field.label}
            {field.options ? (
              <select ref={choice} autofocus>
                {field.options.map(([value, label]) => (
                  <option key={value} value={value} selected={value === field.value}>
                    {label}
                  </option>
                ))}
              </select>
            ) : (
              <input ref={input} defaultValue={field.value} dir="auto" maxLength={200} required autofocus />
            )}
          </label>
        )}
        {text && (
          <p role="alert" class={field ? "warning" : ""}>
            {text}
          </p>
        )}
        <p class="buttons">
          <button type="submit" class="primary">
            {action}
          </button>
          {/* A stray Enter must not confirm a deletion. */}
          <button type="button" autofocus={!field} onClick={() => answer(null)}>
            {t("cancel")}
          </button>
        </p>
      </form>
    </Dialog>
  );
}

/** Asks for a confirmation or for a line of text. */
import { useLayoutEffect, useRef } from "preact/hooks";
import type { Question } from "../app.ts";
import { t } from "../texts/index.ts";
import { Dialog } from "./dialog.tsx";

export function QuestionDialog({ question, answer }: { question: Question; answer: (text: string | null) => void }) {
  const { title, text, action, field } = question;
  const input = useRef<HTMLInputElement>(null);
  useLayoutEffect(() => input.current?.select(), []);
  return (
    <Dialog title={title} onClose={() => answer(null)}>
      <form
        class="fields question"
        onSubmit={(event) => {
          event.preventDefault();
          answer(input.current?.value.trim() ?? "");
        }}
      >
        {field && (
          <label>
            {field.label}
            <input ref={input} defaultValue={field.value} dir="auto" maxLength={200} required autofocus />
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

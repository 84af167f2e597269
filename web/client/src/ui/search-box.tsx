/** Search field, which suggests operators while it is empty. */
import { useSignal } from "@preact/signals";
import { useLayoutEffect, useRef } from "preact/hooks";
import { t } from "../texts/index.ts";
import { useApp } from "./context.ts";
import { Icon, IconButton } from "./icons.tsx";

/** Suggestions: complete terms, or prefixes for the user to complete. */
const EXAMPLES = {
  from: "from:",
  to: "to:",
  subject: "subject:",
  has: "has:attachment",
  is: "is:unread",
  in: "in:",
  before: `before:${new Date().getFullYear()}-01-01`,
  after: `after:${new Date().getFullYear()}-01-01`,
  older_than: "older_than:30d",
  larger: "larger:5M",
  smaller: "smaller:100k",
};

const OPERATORS = Object.keys(EXAMPLES) as (keyof typeof EXAMPLES)[];

export function SearchBox() {
  const app = useApp();
  const typed = useSignal(app.route.peek().search);
  const hasFocus = useSignal(false);
  const input = useRef<HTMLInputElement>(null);
  // A deferred effect would erase what is typed before the next frame.
  useLayoutEffect(() => {
    typed.value = app.route.value.search;
  }, [app.route.value]);

  function complete(example: string) {
    const before = typed.value.trimEnd();
    typed.value = `${before}${before && " "}${example}`;
    if (!example.endsWith(":")) app.search(typed.value);
    input.current?.focus();
  }

  return (
    // biome-ignore lint/a11y/useSemanticElements: browsers do not know `search` yet
    <form
      class="search"
      role="search"
      onSubmit={(event) => {
        event.preventDefault();
        app.search(typed.value);
        input.current?.blur();
      }}
      onFocusIn={() => (hasFocus.value = true)}
      onFocusOut={(event) => {
        const next = event.relatedTarget as Node | null;
        hasFocus.value = next !== null && event.currentTarget.contains(next);
      }}
    >
      <Icon name="search" />
      <input
        ref={input}
        type="search"
        dir="auto"
        aria-label={t("search")}
        placeholder={t("search")}
        value={typed.value}
        onInput={(event) => (typed.value = event.currentTarget.value)}
        onKeyDown={(event) => {
          if (event.key !== "Escape") return;
          event.currentTarget.blur();
          if (app.route.peek().search) app.search("");
        }}
      />
      {app.route.value.search && <IconButton icon="close" label={t("clearSearch")} onClick={() => app.search("")} />}
      {hasFocus.value && (
        <div class="operators">
          <p class="muted">{t("searchHelp")}</p>
          {OPERATORS.map((operator) => (
            <button type="button" key={operator} onClick={() => complete(EXAMPLES[operator])}>
              <code>{EXAMPLES[operator]}</code>
              <span class="muted">{t(`search.${operator}`)}</span>
            </button>
          ))}
          <p class="muted">{t("searchCombine")}</p>
        </div>
      )}
    </form>
  );
}

/** Search field, with hints on operators and the button that opens the search form. */
import { useSignal } from "@preact/signals";
import { useLayoutEffect, useRef } from "preact/hooks";
import { t } from "../texts/index.ts";
import { useApp } from "./context.ts";
import { Icon, IconButton } from "./icons.tsx";
import { lazyChunk, requireLazyChunk } from "./lazy-loader.ts";

export function SearchBox() {
  const app = useApp();
  const typed = useSignal(app.route.peek().search);
  const hasFocus = useSignal(false);
  const isFormOpen = useSignal(false);
  const { SearchForm, SearchHints } = lazyChunk.value ?? {};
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
    <>
      {/* biome-ignore lint/a11y/useSemanticElements: browsers do not know `search` yet */}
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
        {hasFocus.value && SearchHints && <SearchHints onPick={complete} />}
      </form>
      <IconButton
        icon="settings"
        label={t("searchForm")}
        onClick={() => requireLazyChunk().then(() => (isFormOpen.value = true))}
      />
      {isFormOpen.value && SearchForm && <SearchForm query={typed.value} onClose={() => (isFormOpen.value = false)} />}
    </>
  );
}

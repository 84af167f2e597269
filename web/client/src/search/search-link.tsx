import type { ComponentChildren } from "preact";
import { hashOf, START } from "../route.ts";
import { useApp } from "../ui/context.ts";

interface SearchLinkProps {
  query: string;
  onPick?: () => void;
  children: ComponentChildren;
}

/** A link that starts a search. */
export function SearchLink({ query, onPick, children }: SearchLinkProps) {
  const app = useApp();
  const { view, search } = app.route.value;
  return (
    <a
      href={hashOf({ ...START, search: query })}
      title={query}
      aria-current={view === "mail" && search === query ? "page" : undefined}
      onClick={(event) => {
        if (event.ctrlKey || event.metaKey) return;
        event.preventDefault();
        app.search(query);
        onPick?.();
      }}
    >
      {children}
    </a>
  );
}

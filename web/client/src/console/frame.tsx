/** The frame around every page: navigation, health indicator and the signed-in administrator. */
import { useErrorBoundary, useLayoutEffect, useRef, useState } from "preact/hooks";
import logo from "../icon.svg";
import { Icon } from "../ui/icons.tsx";
import type { ConsoleSession } from "./api-types.ts";
import { HealthIndicator, HealthProvider } from "./health.tsx";
import { ActionHost, can, href, messageOf, Notice, type Page, PageHeader, route } from "./kit/index.ts";
import { PAGES } from "./pages.ts";
import { ROLES, scopeOf } from "./roles.ts";
import { signOut } from "./sign-in.tsx";

const GROUPS: Page["group"][] = ["Monitor", "Directory", "Mail", "Site"];

export function Frame({ identity }: { identity: ConsoleSession }) {
  const { path, args } = route.value;
  const pages = GROUPS.flatMap((group) => PAGES.filter((page) => page.group === group && can(page.needs)));
  const page = path ? pages.find((page) => page.path === path) : pages[0];
  const place = href([page?.path ?? path, ...args]);
  const main = useRef<HTMLElement>(null);
  const [isMenuOpen, setMenuOpen] = useState(false);
  useLayoutEffect(() => {
    if (!path && page) location.replace(place);
    document.title = `${page?.title ?? "Page not found"} · Mailrook console`;
    main.current?.focus();
    scrollTo(0, 0);
  }, [place, path]);
  return (
    <HealthProvider>
      <div class="frame">
        <header class="sidebar">
          <span class="brand">
            <img src={logo} alt="" /> Mailrook
          </span>
          <HealthIndicator />
          <button
            type="button"
            class="icon-button menu"
            aria-label="Menu"
            title="Menu"
            aria-expanded={isMenuOpen}
            onClick={() => setMenuOpen(!isMenuOpen)}
          >
            <Icon name="menu" />
          </button>
          <nav aria-label="Pages">
            {GROUPS.filter((group) => pages.some((each) => each.group === group)).map((group) => (
              <div key={group}>
                <small class="muted">{group}</small>
                {pages
                  .filter((each) => each.group === group)
                  .map((each) => (
                    <a
                      key={each.path}
                      href={href([each.path])}
                      aria-current={each === page ? "page" : undefined}
                      onClick={() => setMenuOpen(false)}
                    >
                      {each.title}
                    </a>
                  ))}
              </div>
            ))}
          </nav>
          <Identity {...identity} />
        </header>
        <main ref={main} class="stack" tabIndex={-1}>
          <Content key={place} page={page} />
        </main>
      </div>
      <ActionHost />
    </HealthProvider>
  );
}

function Content({ page }: { page?: Page }) {
  const [error] = useErrorBoundary((error) => reportError(error));
  if (error) return <Notice tone="bad">This page failed: {messageOf(error)}. Reload to try again.</Notice>;
  if (!page) return <PageHeader title="Page not found" summary="It does not exist, or your role may not see it." />;
  return <page.view args={route.value.args} query={route.value.query} />;
}

function Identity({ name, grant }: ConsoleSession) {
  const [failure, setFailure] = useState("");
  return (
    <div class="identity">
      <strong>{name}</strong>
      <small class="muted">
        {ROLES[grant.role].title}
        {grant.domains && `: ${scopeOf(grant)}`}
      </small>
      {failure && <Notice tone="bad">You are still signed in: {failure}</Notice>}
      <button type="button" onClick={() => signOut().catch((error) => setFailure(messageOf(error)))}>
        Sign out
      </button>
    </div>
  );
}

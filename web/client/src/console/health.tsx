/** The site's health, polled once for the indicator and for all pages. */
import { type ComponentChildren, createContext } from "preact";
import { useContext } from "preact/hooks";
import type { Overview } from "./api-types.ts";
import { call, can, href, type Load, plural, refreshSession, useLoad, withRetries } from "./kit/index.ts";
import { isDown, membersOf, type State } from "./pages/cluster-model.ts";

const POLL_MS = 2000;
/** A machine that loses power sends no reset. Only a timeout makes the browser connect to another node. */
const ATTEMPT_TIMEOUT_MS = 5000;
const CONNECTION_POLL_MS = 15_000;

const Health = createContext<Load<Overview | null>>({ loading: true, reload: () => {} });

/** Roles that may not see the overview only learn whether the server responds. */
async function readHealth(): Promise<Overview | null> {
  if (can("overview")) return (await call("overview", {}, ATTEMPT_TIMEOUT_MS)).overview;
  await withRetries(refreshSession);
  return null;
}

export function HealthProvider({ children }: { children: ComponentChildren }) {
  const load = useLoad(readHealth, [], { everyMs: can("overview") ? POLL_MS : CONNECTION_POLL_MS });
  return <Health.Provider value={load}>{children}</Health.Provider>;
}

export const useOverview = () => useContext(Health);

function summaryOf({ data, error }: Load<Overview | null>): State {
  if (error) return { tone: "warn", text: "Status unknown" };
  if (data === null) return { tone: "plain", text: "Connected" };
  if (!data || data.severity === "unknown") return { tone: "plain", text: "Checking…" };
  if (data.severity === "broken") return { tone: "bad", text: "Mail is disrupted" };
  const down = data.status.cluster ? membersOf(data.status.cluster).filter(isDown) : [];
  if (down.length > 0) return { tone: "warn", text: `${plural(down.length, "node")} down` };
  if (data.severity === "warning") return { tone: "warn", text: plural(data.problems.length, "problem") };
  return { tone: "good", text: "Mail is flowing" };
}

export function HealthIndicator() {
  const load = useOverview();
  const { tone, text } = summaryOf(load);
  return (
    <div aria-live="polite">
      <a
        class={`health ${tone}`}
        href={can("overview") ? href(["overview"]) : undefined}
        title={load.error ?? load.data?.verdict}
      >
        {text}
      </a>
    </div>
  );
}

/** Connections of mail clients, and browser logins. */

import { useState } from "preact/hooks";
import type { BrowserSessionInfo, Operations, SessionInfo, SessionProtocol } from "../api-types.ts";
import {
  type Action,
  ActionButton,
  Card,
  type Column,
  call,
  type Field,
  FilterBar,
  formatDuration,
  option,
  PagedTable,
  PageHeader,
  type PageProps,
  plan,
} from "../kit/index.ts";
import { accountColumn, timeColumn } from "./parts/columns.tsx";
import { queryText } from "./parts/lists.ts";
import { sessionsClosed, unreachedText } from "./parts/notices.tsx";
import { parseScope } from "./parts/scope.ts";

const PROTOCOLS: [SessionProtocol, string][] = [
  ["imap", "IMAP"],
  ["pop3", "POP3"],
  ["smtp", "SMTP"],
  ["lmtp", "LMTP"],
  ["managesieve", "ManageSieve"],
];

const FILTERS: Field[] = [
  { name: "scope", label: "Account or domain", optional: true },
  { name: "protocol", label: "Protocol", type: "select", optional: true, options: [["", "All"], ...PROTOCOLS] },
  { name: "node", label: "Node", optional: true },
];

type Connection = SessionInfo | BrowserSessionInfo;

const COLUMNS: Column<Connection>[] = [
  accountColumn((row) => row.user),
  { title: "Service", value: (row) => ("device" in row ? "browser" : row.service + (row.tls ? "" : ", no TLS")) },
  {
    title: "Client",
    value: (row) => ("device" in row || !row.originating_ip ? row.peer : `${row.peer} for ${row.originating_ip}`),
  },
  { title: "Node", value: (row) => ("device" in row ? "any" : row.node) },
  { title: "Detail", value: (row) => ("device" in row ? row.device : activity(row)) },
  timeColumn("Since", (row) => row.since),
];

export function ConnectionsPage({ query }: PageProps) {
  const { domain, account } = parseScope(queryText(query, "scope"));
  const protocol = PROTOCOLS.find(([name]) => name === query.get("protocol"))?.[0];
  return (
    <>
      <PageHeader title="Connections" summary="Mail clients on all nodes, and browsers that are logged in." />
      <FilterBar submit="Search" fields={FILTERS} />
      <ConnectionsCard filter={{ domain, user: account, protocol, node: queryText(query, "node") }} />
    </>
  );
}

export function ConnectionsCard({ filter }: { filter: Operations["session-list"]["request"] }) {
  const [refreshes, setRefreshes] = useState(0);
  const { user } = filter;
  const fetchPage = async (after?: string) => {
    const page = await call("session-list", { ...filter, after });
    const incomplete = [unreachedText(page.unreached), page.browsers_incomplete].filter(Boolean).join(" ");
    return {
      rows: [...page.sessions, ...(page.browsers ?? [])],
      next: page.next ?? undefined,
      incomplete: incomplete || undefined,
    };
  };
  return (
    <Card
      title="Open sessions"
      actions={
        <>
          <button type="button" onClick={() => setRefreshes(refreshes + 1)}>
            Refresh
          </button>
          {user && (
            <ActionButton label="Disconnect all" needs="session-kill" danger action={() => disconnect({ user })} />
          )}
        </>
      }
    >
      <PagedTable
        label="Connections"
        csv="connections"
        empty="No session is open."
        columns={COLUMNS}
        deps={[JSON.stringify(filter), refreshes]}
        fetchPage={fetchPage}
        actions={(session) => (
          <ActionButton label="Disconnect" needs="session-kill" danger action={() => disconnect({ session })} />
        )}
      />
    </Card>
  );
}

function activity({ ended, command, mailbox, lasting_ms }: SessionInfo): string {
  if (ended) return `closing: ${ended}`;
  return `${command ?? "idle"}${mailbox ? ` in ${mailbox}` : ""} for ${formatDuration(lasting_ms / 1000)}`;
}

function disconnect({ session, user }: { session?: Connection; user?: string }): Action {
  const id = session?.id;
  return {
    title: "Disconnect",
    confirm: "Disconnect",
    danger: true,
    plan: () =>
      plan({
        effect: `Closes ${user ? `all sessions of ${user}, including browser logins` : `the session ${id} of ${session?.user ?? "a client that has not logged in"}`}. Clients may log in again.`,
        command: ["session", "kill", id, option("--account", user)],
        run: () => call("session-kill", { id, user }),
        result: sessionsClosed,
      }),
  };
}

/** The audit log. */
import type { AuditEntryInfo } from "../api-types.ts";
import { type Column, call, type Field, FilterBar, PagedTable, PageHeader, type PageProps } from "../kit/index.ts";
import { badgeColumn, timeColumn } from "./parts/columns.tsx";
import { queryText, queryTime } from "./parts/lists.ts";

const FILTERS: Field[] = [
  { name: "q", label: "Address, command or actor", optional: true },
  { name: "since", label: "Since", optional: true, placeholder: "2w or 2026-12-01" },
  { name: "until", label: "Until", optional: true, placeholder: "now" },
];

const COLUMNS: Column<AuditEntryInfo>[] = [
  timeColumn("Time", (row) => row.at),
  { title: "Actor", value: actorText },
  { title: "Command", value: (row) => row.command },
  { title: "Subject", value: (row) => [row.subject, row.error && `(${row.error})`].filter(Boolean).join(" ") },
  badgeColumn("Outcome", (row) => row.outcome, { done: "good", refused: "warn", failed: "bad" }),
  { title: "Node", value: (row) => row.node },
];

export function AuditPage({ query }: PageProps) {
  const fetchPage = async (until?: number) => {
    const request = {
      text: queryText(query, "q"),
      since_ms: queryTime(query, "since"),
      until_ms: until ?? queryTime(query, "until"),
    };
    const { entries, next_until_ms } = (await call("trace/audit", request)).trace_reply.audit;
    return { rows: entries, next: next_until_ms ?? undefined };
  };
  return (
    <>
      <PageHeader title="Audit log" summary="Changes by administrators and programs, the newest first." />
      <FilterBar submit="Search" fields={FILTERS} />
      <PagedTable
        label="Audit log"
        csv="audit-log"
        empty="No entry matches."
        columns={COLUMNS}
        deps={[query.toString()]}
        fetchPage={fetchPage}
      />
    </>
  );
}

function actorText({ actor, login_user, login_user_verified }: AuditEntryInfo): string {
  return login_user ? `${login_user}${login_user_verified ? "" : " (unverified)"} as ${actor}` : actor;
}

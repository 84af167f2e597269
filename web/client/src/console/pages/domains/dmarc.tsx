/** Summary of the DMARC reports that other sites have sent about a domain. */
import type { DmarcSource } from "../../api-types.ts";
import {
  Badge,
  Card,
  type Column,
  call,
  can,
  FilterBar,
  formatCount,
  Loaded,
  parseTime,
  plural,
  Table,
  useLoad,
} from "../../kit/index.ts";
import { countColumn } from "../parts/columns.tsx";
import { queryText } from "../parts/lists.ts";
import { Outcome, omittedText, TitledList, Warnings } from "../parts/notices.tsx";

const SOURCES_MAX = 500;
const DEFAULT_PERIOD = "30d";

const COLUMNS: Column<DmarcSource>[] = [
  { title: "Source", value: (row) => row.source ?? "other" },
  countColumn("Messages", (row) => row.messages),
  {
    title: "Failed",
    numeric: true,
    value: (row) => row.failed,
    cell: (row) => <Badge tone={row.failed > 0 ? "bad" : "good"}>{formatCount(row.failed)}</Badge>,
  },
  countColumn("SPF aligned", (row) => row.spf_aligned),
  countColumn("DKIM aligned", (row) => row.dkim_aligned),
  countColumn("Quarantined", (row) => row.quarantined),
  countColumn("Rejected", (row) => row.rejected),
  { title: "Reporters", value: (row) => row.reporters.join(", ") },
];

export function DmarcReports({ domain, query }: { domain: string; query: URLSearchParams }) {
  const period = queryText(query, "since") ?? DEFAULT_PERIOD;
  const load = useLoad(async () => {
    const since = Date.parse(parseTime(period)) / 1000;
    return (await call("report/dmarc", { selection: { domain, since, limit: SOURCES_MAX } })).report_reply.dmarc;
  }, [domain, period]);
  // The stored summary is shown first, and again once new reports have been read.
  const unread = useLoad(async () => (can("report/catch-up") ? readNewReports().finally(load.reload) : []), []);
  return (
    <>
      <FilterBar submit="Show" fields={[{ name: "since", label: "Since", placeholder: DEFAULT_PERIOD }]} />
      <Warnings
        lines={[unread.error, ...(unread.data ?? [])].map(
          (cause) => cause && `Recent reports may be missing: ${cause}`,
        )}
      />
      <Loaded load={load}>
        {(summary) => (
          <Card title={`Hosts that send as ${domain}`}>
            <Outcome
              text={`${plural(summary.reports, "report")} since ${summary.since.slice(0, 10)}: ${plural(summary.messages, "message")}, of which ${formatCount(summary.failed)} failed both SPF and DKIM alignment.`}
              warnings={[
                omittedText(summary.omitted_rows),
                summary.unreadable_count > 0 &&
                  `Not counted: ${plural(summary.unreadable_count, "unreadable report")}, of any kind or domain.`,
              ]}
            />
            <Table
              label="Sources"
              csv="dmarc"
              empty="No reports. They are sent once the DMARC record from the DNS tab is published."
              columns={COLUMNS}
              rows={summary.sources}
            />
            <TitledList
              title="Latest unreadable reports"
              items={summary.unreadable.map(({ from, subject, cause }) => `“${subject}” from ${from}: ${cause}`)}
            />
          </Card>
        )}
      </Loaded>
    </>
  );
}

/** Returns the accounts that could not be read, each with the cause. */
async function readNewReports(from = 0): Promise<string[]> {
  const { next, errors } = (await call("report/catch-up", { from })).report_reply.catch_up;
  return typeof next === "number" ? [...errors, ...(await readNewReports(next))] : errors;
}

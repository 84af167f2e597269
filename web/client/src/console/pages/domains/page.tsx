/** The list of domains, and one domain in tabs. */
import type { DomainInfo } from "../../api-types.ts";
import {
  ActionButton,
  type Column,
  call,
  FilterBar,
  href,
  PagedTable,
  PageHeader,
  type PageProps,
  Tabs,
} from "../../kit/index.ts";
import { linkColumn, timeColumn } from "../parts/columns.tsx";
import { cursorAfter, PAGE_ROWS, queryText } from "../parts/lists.ts";
import { DkimKeys } from "./dkim.tsx";
import { DmarcReports } from "./dmarc.tsx";
import { DnsRecords } from "./dns.tsx";
import { addDomain, DomainSettings, unknownUsersText } from "./settings.tsx";

const domainLink = (domain: string) => href(["domains", domain]);

const COLUMNS: Column<DomainInfo>[] = [
  linkColumn("Domain", (row) => row.domain, domainLink),
  {
    title: "Type",
    value: (row) =>
      row.alias_of ? `alias of ${row.alias_of}` : `primary${row.renaming_from ? ", rename incomplete" : ""}`,
  },
  { title: "Mail for unknown users", value: unknownUsersText },
  timeColumn("Created", (row) => row.created),
];

const TABS = [
  { path: "dns", title: "DNS", View: DnsRecords },
  { path: "dkim", title: "DKIM", View: DkimKeys },
  { path: "dmarc", title: "DMARC reports", View: DmarcReports },
  { path: "settings", title: "Settings", View: DomainSettings },
] as const;

async function fetchPage(after?: string) {
  const { domains } = await call("domain-list", { after, limit: PAGE_ROWS });
  return { rows: domains, next: cursorAfter(domains, (row) => row.domain) };
}

export function DomainsPage({ args: [name, path], query }: PageProps) {
  const domain = (name ?? queryText(query, "name"))?.toLowerCase();
  if (domain) return <DomainDetail domain={domain} path={path} query={query} />;
  return (
    <>
      <PageHeader title="Domains" summary="Open a domain for its DNS records, DKIM keys and DMARC reports.">
        <ActionButton label="Add domain" needs="domain-add" primary action={addDomain} />
      </PageHeader>
      <FilterBar submit="Open" fields={[{ name: "name", label: "Domain name" }]} />
      <PagedTable
        label="Domains"
        csv="domains"
        empty="There are no domains yet."
        columns={COLUMNS}
        deps={[]}
        fetchPage={fetchPage}
      />
    </>
  );
}

function DomainDetail({ domain, path, query }: { domain: string; path?: string; query: URLSearchParams }) {
  const current = TABS.find((tab) => tab.path === path) ?? TABS[0];
  return (
    <>
      <PageHeader title={domain} parent={["Domains", href(["domains"])]}>
        <a href={href(["accounts"], { q: `@${domain}` })}>Its accounts</a>
        <a href={href(["aliases"], { q: `@${domain}` })}>Its aliases</a>
      </PageHeader>
      <Tabs
        label="Domain"
        items={TABS.map((tab) => [tab.title, href(["domains", domain, tab.path]), tab === current])}
      />
      <current.View domain={domain} query={query} />
    </>
  );
}

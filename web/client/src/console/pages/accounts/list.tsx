/** The list of accounts, and the fullest ones. */

import { useEffect, useState } from "preact/hooks";
import type { AccountWithUsage } from "../../api-types.ts";
import {
  ActionButton,
  type Column,
  call,
  FilterBar,
  formatSize,
  PagedTable,
  PageHeader,
  type PageProps,
  plural,
  Table,
} from "../../kit/index.ts";
import { accountColumn, badgeColumn, countColumn, timeColumn } from "../parts/columns.tsx";
import { addressFilter, PAGE_ROWS, queryText } from "../parts/lists.ts";
import { Warnings } from "../parts/notices.tsx";
import { AccountDetail } from "./detail.tsx";
import { importAccounts } from "./import.tsx";
import { addAccount, releaseAddress } from "./lifecycle.tsx";
import { addTeam } from "./sharing.tsx";

/** As many as `mailrook account list --fullest` shows. */
const FULLEST_ROWS = 20;

/** Accounts that are compared before the administrator is asked whether to read the rest. */
const UNASKED_SCAN_MAX = 2000;

/** Requests that a search sends to fill one page. Each examines about 20,000 accounts. */
const SEARCH_REQUESTS_MAX = 5;

const COLUMNS: Column<AccountWithUsage>[] = [
  accountColumn((row) => row.user),
  { title: "Name", value: (row) => row.name, cell: (row) => <bdi>{row.name}</bdi> },
  badgeColumn("Login", loginState, { enabled: "good", disabled: "warn", "domain suspended": "warn" }),
  countColumn("Messages", (row) => row.usage?.messages),
  countColumn("Used", (row) => row.usage?.bytes, formatSize),
  countColumn("Quota", (row) => row.effective_quota?.bytes.limit, formatSize),
  countColumn(
    "Full",
    (row) => row.used_percent,
    (percent) => `${percent}%`,
  ),
  timeColumn("Created", (row) => row.created),
];

export function AccountsPage({ args: [address, tab], query }: PageProps) {
  if (address) return <AccountDetail address={address} tab={tab} />;
  const search = queryText(query, "q");
  const isFullest = query.get("order") === "fullest";
  const fetchPage = async (after?: string) => {
    const { accounts, next } = await fetchUsage(search, after, PAGE_ROWS);
    return { rows: accounts, next: next ?? undefined, incomplete: unknownUsage(accounts) };
  };
  return (
    <>
      <PageHeader
        title="Accounts"
        summary="Open an account for its logins, passwords, quota, vacation reply and sharing."
      >
        <ActionButton label="Release address" needs="lifecycle/address-release" action={releaseAddress} />
        <ActionButton label="Import CSV" needs="account-import" action={importAccounts} />
        <ActionButton label="Add team mailbox" needs="delegation/team-add" action={addTeam} />
        <ActionButton label="Add account" needs="account-add" primary action={addAccount} />
      </PageHeader>
      <FilterBar
        submit="Search"
        fields={[
          { name: "q", label: "Name, address, or @domain", optional: true },
          {
            name: "order",
            label: "Order",
            type: "select",
            optional: true,
            options: [
              ["", "By address"],
              ["fullest", "Fullest first"],
            ],
          },
        ]}
      />
      {isFullest ? (
        <Fullest key={search} search={search} />
      ) : (
        <PagedTable
          label="Accounts"
          csv="accounts"
          empty="No account matches."
          columns={COLUMNS}
          deps={[search]}
          fetchPage={fetchPage}
        />
      )}
    </>
  );
}

function loginState(account: AccountWithUsage): string {
  if (account.team) return "team";
  if (!account.enabled) return "disabled";
  if (account.domain_suspended) return "domain suspended";
  return account.passwords > 0 ? "enabled" : "no password";
}

async function fetchUsage(search: string | undefined, after?: string, limit?: number) {
  if (search && !/^@\S+$/.test(search)) return searchAccounts(search, after, limit);
  return (await call("quota/usage", { ...addressFilter(search), after, limit })).quota_reply.usage;
}

async function searchAccounts(text: string, after?: string, limit?: number) {
  const accounts: AccountWithUsage[] = [];
  let next = after;
  for (let sent = 0; sent < SEARCH_REQUESTS_MAX; sent++) {
    const page = await call("account-search", { text, after: next, limit: limit && limit - accounts.length });
    accounts.push(...page.found_accounts);
    next = page.next ?? undefined;
    if (!next || accounts.length >= (limit ?? PAGE_ROWS)) break;
  }
  return { accounts, next };
}

function unknownUsage(accounts: AccountWithUsage[]): string | undefined {
  const cause = accounts.find((account) => account.usage_error)?.usage_error;
  return cause ? `The usage of some accounts is unknown: ${cause}` : undefined;
}

interface Ranking {
  rows: AccountWithUsage[];
  compared: number;
  next?: string;
  incomplete?: string;
}

async function rankNextPage(search: string | undefined, ranking: Ranking): Promise<Ranking> {
  const { accounts, next } = await fetchUsage(search, ranking.next, ranking.next ? undefined : PAGE_ROWS);
  const rows = [...ranking.rows, ...accounts];
  rows.sort((a, b) => (b.used_percent ?? -1) - (a.used_percent ?? -1) || (b.usage?.bytes ?? 0) - (a.usage?.bytes ?? 0));
  return {
    rows: rows.slice(0, FULLEST_ROWS),
    compared: ranking.compared + accounts.length,
    next: next ?? undefined,
    incomplete: ranking.incomplete ?? unknownUsage(accounts),
  };
}

/** The server has no index by usage, so the ranking is refined page by page while it is on screen. */
function Fullest({ search }: { search?: string }) {
  const [ranking, setRanking] = useState<Ranking>();
  const [error, setError] = useState<string>();
  const [limit, setLimit] = useState(UNASKED_SCAN_MAX);
  const isScanning = !error && (!ranking || (ranking.next !== undefined && ranking.compared < limit));
  useEffect(() => {
    if (isScanning)
      rankNextPage(search, ranking ?? { rows: [], compared: 0 }).then(setRanking, (cause: Error) =>
        setError(cause.message),
      );
  }, [search, ranking, isScanning]);
  const compareAll = () => {
    setError(undefined);
    setLimit(Number.POSITIVE_INFINITY);
  };
  return (
    <>
      <Warnings
        lines={[
          error,
          ranking?.incomplete,
          ranking?.next && `Only the first ${plural(ranking.compared, "account")} have been compared so far.`,
        ]}
      />
      {ranking?.next && !isScanning && (
        <div class="row">
          <button type="button" onClick={compareAll}>
            Compare all accounts
          </button>
        </div>
      )}
      {ranking && (
        <Table
          label="Fullest accounts"
          csv="fullest-accounts"
          empty="No account matches."
          columns={COLUMNS}
          rows={ranking.rows}
        />
      )}
    </>
  );
}

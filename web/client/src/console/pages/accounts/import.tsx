/** Import of accounts from a CSV file, which is read in the browser. */
import type { ImportedAccount, ImportOutcome } from "../../api-types.ts";
import {
  type Action,
  ApiError,
  type Column,
  call,
  formatCount,
  formatSize,
  messageOf,
  plan,
  plural,
  Table,
} from "../../kit/index.ts";
import { badgeColumn } from "../parts/columns.tsx";
import { Warnings } from "../parts/notices.tsx";
import { checkGuessed, type ImportFile, type ImportRow, readAccounts } from "./import-file.ts";

/** The most that `account-import` takes. */
const BATCH_ROWS = 50;

const RESULTS = ["failed", "added", "updated", "unchanged", "skipped"] as const;

type ReportRow = ImportRow & ImportOutcome;

const COLUMNS: Column<ReportRow>[] = [
  { title: "Row", value: ({ row }) => row, numeric: true },
  { title: "Address", value: ({ address }) => address },
  { title: "Name", value: ({ account }) => account?.name, cell: ({ account }) => <bdi>{account?.name}</bdi> },
  badgeColumn("Result", ({ result }) => result, { added: "good", updated: "good", failed: "bad" }),
  { title: "Details", value: details },
];

export function importAccounts(): Action {
  return {
    title: "Import accounts",
    confirm: "Import",
    fields: [
      {
        name: "file",
        label: "CSV file",
        type: "file",
        checkGuessed,
        hint: "A header row names the columns: address, and optionally name, password, quota and active.",
      },
      {
        name: "passwords",
        label: "Form of the passwords",
        type: "select",
        options: [
          ["plaintext", "Plain text"],
          ["hash", "Hashes"],
        ],
      },
    ],
    plan: (form) => {
      const passwords = form.text("passwords") === "hash" ? "hash" : "plaintext";
      const file = readAccounts(form.text("file"), passwords);
      return plan({
        effect: `Adds or updates the accounts of ${plural(file.rows.length, "row")}. An import can be repeated.`,
        command: ["account", "import", "accounts.csv", passwords === "plaintext" && ["--scheme", "PLAIN"]],
        dryRun: async () => <Report file={file} {...(await importRows(file.rows, true))} isPreview />,
        run: () => importRows(file.rows, false),
        result: (outcome) => <Report file={file} {...outcome} />,
      });
    },
  };
}

interface ImportReport {
  rows: ReportRow[];
  /** True if a dry run had to do without its draft, and so without some checks. */
  isUnchecked: boolean;
}

/** Returns the outcome of every row. After an outage, the rows that are left fail with its reason. */
async function importRows(rows: ImportRow[], dry_run: boolean): Promise<ImportReport> {
  const report = rows.map((row): ReportRow => ({ ...row, result: "failed", notes: row.failure ? [row.failure] : [] }));
  // On a draft, each batch of a dry run sees the accounts of those before it.
  let opened = dry_run ? await call("draft-open", {}) : null;
  const post = async (accounts: ImportedAccount[]) => {
    try {
      const request = JSON.stringify({ command: "account-import", accounts });
      const reply = opened && (await call("draft-try", { draft: opened.draft, request }));
      if (reply && "imported_accounts" in reply) return reply;
    } catch (error) {
      if (!(error instanceof ApiError && error.status === 503)) throw error;
      opened = null;
    }
    return call("account-import", { accounts, dry_run });
  };
  const send = async (batch: ReportRow[]) => {
    const accounts = batch.flatMap(({ account }) => account ?? []);
    try {
      const { imported_accounts } = await post(accounts);
      for (const [at, row] of batch.entries()) Object.assign(row, imported_accounts[at]);
    } catch (error) {
      if (!(error instanceof ApiError && [400, 403].includes(error.status))) throw error;
      // One invalid address, or one outside the role's domains, refuses its whole batch.
      for (const row of batch) {
        if (batch.length > 1) await send([row]);
        else row.notes = [error.message];
      }
    }
  };
  const pending = report.filter(({ account }) => account);
  try {
    for (let at = 0; at < pending.length; at += BATCH_ROWS) await send(pending.slice(at, at + BATCH_ROWS));
  } catch (error) {
    if (dry_run) throw error;
    const unanswered = pending.filter(({ result, notes }) => result === "failed" && notes.length === 0);
    for (const row of unanswered) row.notes = [`the import stopped: ${messageOf(error)}`];
  }
  return { rows: report, isUnchecked: dry_run && !opened };
}

function details({ account, notes, result, isRestricted }: ReportRow): string {
  const values = account && [
    result === "added" && !account.password && "no password",
    account.quota_bytes && `quota ${formatSize(account.quota_bytes)}`,
    account.disabled && (isRestricted ? "disabled, because logins cannot be restricted to allow_nets" : "disabled"),
  ];
  return [...notes, ...(values ?? [])].filter(Boolean).join("; ");
}

/** Shows the failed rows first. */
function Report({ file, rows, isUnchecked, isPreview }: ImportReport & { file: ImportFile; isPreview?: boolean }) {
  const groups = RESULTS.map((wanted) => rows.filter(({ result }) => result === wanted));
  const counts = groups.flatMap((group) => (group[0] ? `${formatCount(group.length)} ${group[0].result}` : []));
  return (
    <>
      <p>
        {isPreview && "Nothing is imported yet. Expected result: "}
        {counts.join(", ")}.
      </p>
      <Warnings
        lines={[
          file.ignored.length > 0 && `Ignored columns: ${file.ignored.join(", ")}.`,
          isUnchecked && "The import may refuse more than this preview, which could not make all checks.",
        ]}
      />
      <Table label="Rows of the file" csv="account-import" columns={COLUMNS} rows={groups.flat()} />
    </>
  );
}

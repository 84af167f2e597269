/** Import of accounts from a CSV file, which the server parses. */
import { ENCODINGS } from "../../../text-encoding.ts";
import type { AccountFileRow, ImportedAccount, ImportOutcome } from "../../api-types.ts";
import {
  type Action,
  ApiError,
  type Column,
  call,
  formatCount,
  formatSize,
  messageOf,
  plan,
  Table,
} from "../../kit/index.ts";
import { badgeColumn } from "../parts/columns.tsx";
import { Warnings } from "../parts/notices.tsx";

/** The most that `account-import` takes. */
const BATCH_ROWS = 50;

const RESULTS = ["failed", "added", "updated", "unchanged", "skipped"] as const;

type ReportRow = AccountFileRow & ImportOutcome;

const COLUMNS: Column<ReportRow>[] = [
  { title: "Line", value: ({ line }) => line, numeric: true },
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
        hint: "A header row names the columns: address, and optionally name, password, quota and active.",
      },
      {
        name: "encoding",
        label: "Encoding",
        optional: true,
        placeholder: "UTF-8",
        options: Object.keys(ENCODINGS),
        hint: "Needed only if the file is not Unicode. In Western Europe and America, Excel's plain CSV is windows-1252.",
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
      const [plaintext, encoding] = [form.text("passwords") !== "hash", form.optional("encoding")];
      const importFile = async (dry_run: boolean) => {
        const read = await call("account-file-read", { file: form.text("file"), encoding, plaintext });
        return { ...(await importRows(read.file_rows, dry_run)), ignored: read.ignored_columns };
      };
      return plan({
        effect: "Adds or updates the accounts in the file. An import can be repeated.",
        command: [
          "account",
          "import",
          "accounts.csv",
          plaintext && ["--scheme", "PLAIN"],
          !!encoding && ["--encoding", encoding],
        ],
        dryRun: async () => <Report {...(await importFile(true))} isPreview />,
        run: () => importFile(false),
        result: (outcome) => <Report {...outcome} />,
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
async function importRows(rows: AccountFileRow[], dry_run: boolean): Promise<ImportReport> {
  const report = rows.map((row): ReportRow => ({ ...row, result: "failed", notes: [], ...row.outcome }));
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

function details({ account, notes, result, restricted }: ReportRow): string {
  const values = account && [
    result === "added" && !account.password && "no password",
    account.quota_bytes && `quota ${formatSize(account.quota_bytes)}`,
    account.disabled && (restricted ? "disabled, because logins cannot be restricted to allow_nets" : "disabled"),
  ];
  return [...notes, ...(values ?? [])].filter(Boolean).join("; ");
}

/** Shows the failed rows first. */
function Report({ ignored, rows, isUnchecked, isPreview }: ImportReport & { ignored: string[]; isPreview?: boolean }) {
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
          ignored.length > 0 && `Ignored columns: ${ignored.join(", ")}.`,
          isUnchecked && "The import may refuse more than this preview, which could not make all checks.",
        ]}
      />
      <Table label="Rows of the file" csv="account-import" columns={COLUMNS} rows={groups.flat()} />
    </>
  );
}

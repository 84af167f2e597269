/** Migrations of accounts from external back ends. */
import type { BackendInfo, MigrationInfo } from "../api-types.ts";
import {
  ActionButton,
  allRows,
  Badge,
  Card,
  type Column,
  call,
  can,
  Facts,
  type Field,
  FilterBar,
  formatCount,
  formatDuration,
  formatSize,
  formatTime,
  href,
  Loaded,
  Notice,
  PageHeader,
  type PageProps,
  Progress,
  Prose,
  plural,
  Table,
  useLoad,
} from "../kit/index.ts";
import {
  BATCH_MAX,
  changeMigrations,
  checkBackend,
  retryMigration,
  STEPS,
  startMigration,
} from "./migration-actions.tsx";
import { RateLimitButton } from "./rate-limit.tsx";

const ACCOUNT_POLL_MS = 2000;
/** Each poll reads the whole list, however long it is. */
const LIST_POLL_MS = 10_000;
/** `MIGRATION_PAGE_MAX` in admin/api. */
const PAGE_MAX = 1000;

const problemOf = (row: MigrationInfo) =>
  row.error ?? row.aborted ?? (row.failed > 0 ? `${plural(row.failed, "item")} not copied` : "");
const stateOf = (row: MigrationInfo) => <Badge tone={problemOf(row) ? "warn" : "plain"}>{row.state}</Badge>;

const progressOf = (row: MigrationInfo) => (
  <div class="row">
    {row.state === "copying" && <Progress label={row.user} value={row.messages} max={row.messages_total} />}
    {formatCount(row.messages)} of {formatCount(row.messages_total)}
    {row.seconds_left ? `, ${formatDuration(row.seconds_left)} left` : ""}
  </div>
);

const COLUMNS: Column<MigrationInfo>[] = [
  { title: "Account", value: (row) => row.user, cell: ({ user }) => <a href={href(["migrations", user])}>{user}</a> },
  { title: "Back end", value: (row) => row.backend },
  { title: "State", value: (row) => row.state, cell: stateOf },
  { title: "Messages", value: (row) => row.messages, cell: progressOf },
  { title: "Problem", value: problemOf },
];

const BACKEND_COLUMNS: Column<BackendInfo>[] = [
  { title: "Name", value: (row) => row.name },
  { title: "IMAP server", value: ({ imap }) => imap && `${imap.host}:${imap.port}` },
  { title: "Credentials", value: (row) => row.credentials ?? "each user's password" },
  { title: "Accounts", numeric: true, value: (row) => row.accounts },
];

const FILTERS: Field[] = [
  { name: "q", label: "Address contains" },
  { name: "problems", label: "Only with problems", type: "checkbox" },
];

const stepButtons = ({ user, state }: MigrationInfo) =>
  STEPS.filter(({ from }) => from.includes(state)).map((step) => (
    <ActionButton
      key={step.command}
      label={step.label}
      needs="migration-change"
      action={() => changeMigrations(step, [user])}
    />
  ));

/** Buttons for the listed accounts together. */
const batchButtons = (rows: MigrationInfo[]) =>
  STEPS.map((step) => {
    const users = rows.flatMap(({ user, state }) => (step.from.includes(state) ? user : []));
    const max = step.accountsMax ?? BATCH_MAX;
    const count = users.length > max ? `first ${formatCount(max)} of ${formatCount(users.length)}` : users.length;
    return (
      users.length > 1 && (
        <ActionButton
          key={step.command}
          label={`${step.label} (${count})`}
          needs="migration-change"
          action={() => changeMigrations(step, users.slice(0, max))}
        />
      )
    );
  });

export function MigrationsPage({ args: [user], query }: PageProps) {
  return user ? <Migration user={user} /> : <MigrationList query={query} />;
}

/** Reads all migrations, sorted by domain and address, and the rate limit. */
async function listMigrations() {
  let rate: number | null | undefined;
  const fetchPage = async (after?: string) => {
    const { migrations, next, rate_bytes_per_second } = await call("migration-list", { after, limit: PAGE_MAX });
    rate = rate_bytes_per_second;
    return { rows: migrations, next };
  };
  const migrations = await allRows<MigrationInfo, string>(fetchPage, () => {});
  const key = ({ user }: MigrationInfo) => `${user.slice(user.lastIndexOf("@"))} ${user}`;
  return { migrations: migrations.sort((a, b) => (key(a) < key(b) ? -1 : 1)), rate };
}

function MigrationList({ query }: { query: URLSearchParams }) {
  const load = useLoad(listMigrations, [], { everyMs: LIST_POLL_MS });
  const all = load.data?.migrations ?? [];
  const rows = all.filter(
    (row) => row.user.includes(query.get("q")?.toLowerCase() ?? "") && (!query.has("problems") || row.needs_attention),
  );
  return (
    <>
      <PageHeader title="Migrations" summary="Copy accounts from another server while they are in use, then cut over.">
        <RateLimitButton operation="migration-rate" rate={load.data?.rate} />
        <ActionButton label="Start migration" primary needs="migration-start" action={startMigration} />
      </PageHeader>
      <Card title="Accounts" actions={batchButtons(rows)}>
        {all.length > 0 && <FilterBar fields={FILTERS} />}
        <Loaded load={load}>
          {() => (
            <Table
              label="Migrations"
              csv="migrations"
              empty="No migrations found."
              columns={COLUMNS}
              rows={rows}
              actions={stepButtons}
            />
          )}
        </Loaded>
      </Card>
      {can("backend-list") && <Backends />}
    </>
  );
}

function Backends() {
  const load = useLoad(() => call("backend-list", {}), []);
  const empty = (
    <Prose text="First add the old server with `mailrook backend add`, and its users with `mailrook backend assign`." />
  );
  const actions = ({ name }: BackendInfo) => (
    <ActionButton label="Check" needs="backend-check" action={() => checkBackend(name)} />
  );
  return (
    <Card title="Back ends">
      <Loaded load={load}>
        {({ backends }) => (
          <Table label="Back ends" empty={empty} columns={BACKEND_COLUMNS} rows={backends} actions={actions} />
        )}
      </Loaded>
    </Card>
  );
}

function Migration({ user }: { user: string }) {
  const load = useLoad(() => call("migration-list", { users: [user] }), [user], { everyMs: ACCOUNT_POLL_MS });
  const row = load.data?.migrations[0];
  const lines = (texts: string[] = []) => texts.length > 0 && texts.map((text) => <p key={text}>{text}</p>);
  return (
    <>
      <PageHeader title={user} parent={["Migrations", href(["migrations"])]}>
        {row?.needs_attention && (
          <ActionButton label="Retry" needs="migration-start" action={() => retryMigration(user)} />
        )}
        {row && stepButtons(row)}
      </PageHeader>
      <Loaded load={load}>
        {() =>
          row ? (
            <Card title="Migration">
              <Facts
                items={[
                  ["State", stateOf(row)],
                  ["Problem", problemOf(row)],
                  ["Back end", row.backend],
                  ["Messages", progressOf(row)],
                  ["Copied", formatSize(row.bytes)],
                  ["Started", formatTime(row.started)],
                  ["Last synced", row.synced && formatTime(row.synced)],
                  ["Rollback until", row.rollback_until && formatTime(row.rollback_until)],
                  ["Not copied", lines(row.failures)],
                  ["Notes", lines(row.notes)],
                ]}
              />
            </Card>
          ) : (
            <Notice>This account has no migration.</Notice>
          )
        }
      </Loaded>
    </>
  );
}

/** Actions that start and steer migrations. */
import type { MigrationAction, MigrationOutcome, MigrationState } from "../api-types.ts";
import {
  type Action,
  Badge,
  type Column,
  call,
  type Field,
  type Form,
  formatSize,
  option,
  plan,
  plural,
  Table,
} from "../kit/index.ts";

/** Limits of one request: `MIGRATION_BATCH_MAX`, `MIGRATION_CUTOVER_MAX` and `MIGRATION_PREVIEW_MAX` in admin/api. */
export const BATCH_MAX = 200;
const CUTOVER_MAX = 10_000;
const PREVIEW_MAX = 4;

interface Step {
  label: string;
  command: string;
  /** States in which the step is offered. */
  from: MigrationState[];
  /** Most accounts in one request, if not `BATCH_MAX`. */
  accountsMax?: number;
  effect: string;
  fields: Field[];
  request: (form: Form) => MigrationAction;
}

const PASSWORD: Field = { name: "password", label: "Password at the old server", type: "password", optional: true };
const FORCE: Field = { name: "force", label: "Proceed even if some mail could not be copied", type: "checkbox" };

export const STEPS: Step[] = [
  {
    label: "Cut over",
    command: "cutover",
    from: ["following"],
    effect: "will be served by this cluster. Sessions end, and logins wait while the last changes are copied.",
    accountsMax: CUTOVER_MAX,
    fields: [
      { name: "period", label: "Rollback period", initial: "7d" },
      {
        name: "others",
        label: "Together with",
        type: "textarea",
        optional: true,
        hint: "Accounts that share folders must be cut over together.",
      },
      { ...FORCE, label: `${FORCE.label}, or shared folders are interrupted` },
    ],
    request: (form) => ({ cutover: { rollback_seconds: form.duration("period") ?? 0, force: form.flag("force") } }),
  },
  {
    label: "Roll back",
    command: "rollback",
    from: ["cut-over"],
    effect: "will return to the old server, with the changes since the cutover.",
    fields: [FORCE],
    request: (form) => ({ rollback: { force: form.flag("force") } }),
  },
  {
    label: "Finish",
    command: "finish",
    from: ["cut-over"],
    effect: "will stay here permanently, after a last check for new mail at the old server.",
    fields: [FORCE],
    request: (form) => ({ finish: { force: form.flag("force") } }),
  },
  {
    label: "Cancel migration",
    command: "cancel",
    from: ["copying", "following"],
    effect: "will stay at the old server, and no longer be copied.",
    fields: [],
    request: () => "cancel",
  },
];

function detailsOf({ error, preview }: MigrationOutcome): string | null | undefined {
  if (error || !preview) return error;
  const contents = `${plural(preview.messages, "message")} in ${plural(preview.folders, "folder")}, ${formatSize(preview.bytes)}`;
  return [contents, ...preview.failures, ...preview.notes].join("; ");
}

const resultOf = ({ error, skipped }: MigrationOutcome) => (skipped ? "skipped" : error ? "refused" : "accepted");

const OUTCOME_COLUMNS: Column<MigrationOutcome>[] = [
  { title: "Account", value: (row) => row.user },
  {
    title: "Request",
    value: resultOf,
    cell: (row) => <Badge tone={row.error ? "warn" : "good"}>{resultOf(row)}</Badge>,
  },
  { title: "Details", value: detailsOf },
];

const outcomeTable = (reply: { migration_outcomes: MigrationOutcome[] }) => (
  <Table label="Outcomes" columns={OUTCOME_COLUMNS} rows={reply.migration_outcomes} />
);
const nameAll = (users: string[]) => (users.length === 1 ? users[0] : plural(users.length, "account"));

export const startMigration = (): Action => ({
  title: "Start migration",
  fields: [
    {
      name: "users",
      label: "Accounts",
      type: "textarea",
      hint: `Up to ${BATCH_MAX} addresses. The preview logs in to the first ${PREVIEW_MAX}.`,
    },
    {
      ...PASSWORD,
      hint: "Not needed if the back end has master or OAuth credentials.",
      when: (form) => form.list("users").length === 1,
    },
  ],
  plan(form) {
    const users = form.list("users");
    if (users.length === 0 || users.length > BATCH_MAX) throw new Error(`Name 1 to ${BATCH_MAX} accounts.`);
    const accounts = users.map((user) => ({ user, password: form.optional("password") }));
    return plan({
      effect: `The mail of ${nameAll(users)} will be copied here. Users keep working at the old server until the cutover.`,
      command: ["migrate", "start", users, option("--password-stdin", form.flag("password"))],
      dryRun: () =>
        call("migration-start", { accounts: accounts.slice(0, PREVIEW_MAX), dry_run: true }).then(outcomeTable),
      run: () => call("migration-start", { accounts }),
      result: outcomeTable,
    });
  },
});

export const retryMigration = (user: string): Action => ({
  title: "Retry",
  fields: [
    { ...PASSWORD, hint: "Leave it empty to keep the current credentials." },
    {
      name: "accept",
      label: "Accept",
      optional: true,
      hint: 'An item that may fail, such as "quota" or "POP3 UIDLs". "sharing" allows a cutover of this account alone.',
    },
  ],
  plan(form) {
    const item = form.text("accept");
    const account = { user, password: form.optional("password"), exceptions: item ? { accept: [item] } : undefined };
    return plan({
      effect: `Mail of ${user} that is still missing here will be copied now. This does not repeat an aborted cutover or rollback.`,
      command: ["migrate", "start", user, option("--password-stdin", form.flag("password")), option("--accept", item)],
      run: () => call("migration-start", { accounts: [account] }),
      result: outcomeTable,
    });
  },
});

export const changeMigrations = (step: Step, chosen: string[]): Action => ({
  title: step.label,
  fields: step.fields,
  plan(form) {
    const users = [...new Set([...chosen, ...form.list("others")])];
    const request = { users, action: step.request(form) };
    return plan({
      effect: `${nameAll(users)} ${step.effect}${form.flag("force") ? " Mail that cannot be copied will be left behind." : ""}`,
      command: [
        "migrate",
        step.command,
        users,
        option("--rollback-period", form.text("period")),
        option("--force", form.flag("force")),
      ],
      run: () => call("migration-change", request),
      result: outcomeTable,
    });
  },
});

export const checkBackend = (name: string): Action => ({
  title: `Check ${name}`,
  plan: () =>
    plan({
      effect: `This node will connect to each server of ${name}. Nothing changes.`,
      command: ["backend", "check", name],
      run: () => call("backend-check", { name }),
      result: ({ backend_probes }) => (
        <Table
          label="Servers"
          rows={backend_probes}
          columns={[
            { title: "Service", value: (probe) => probe.service },
            { title: "Address", value: (probe) => probe.address },
            { title: "Result", value: (probe) => probe.error ?? "works" },
          ]}
        />
      ),
    }),
});

/** Restore of a folder from a backup. The secret key stays in this page's state, and goes when the page is left. */
import type { ComponentChildren } from "preact";
import { useRef, useState } from "preact/hooks";
import { sleep } from "../../jmap/http.ts";
import type {
  FolderRestoreJob,
  FolderRestoreReport,
  FolderSelectionInput,
  RecoveryPoint,
  RestoredFolder,
} from "../api-types.ts";
import {
  type Action,
  ActionButton,
  Card,
  call,
  Facts,
  formatTime,
  Loaded,
  messageOf,
  Notice,
  navigate,
  option,
  PageHeader,
  Prose,
  parseTime,
  plan,
  plural,
  Table,
  useForm,
  useLoad,
} from "../kit/index.ts";

const POLL_MS = 500;
const OTHER_TIME = "other";

/** An account's folders at a point in time, with the key that opened the backup. */
interface OpenBackup {
  key: string;
  selection: FolderSelectionInput;
  report: FolderRestoreReport;
}

const jobOf = (reply: { folder_restore_reply: { job: FolderRestoreJob } }) => reply.folder_restore_reply.job;

const listSnapshots = async () => (await call("folder-restore/snapshots", {})).folder_restore_reply.snapshots;

async function preview(key: string, selection: FolderSelectionInput): Promise<FolderRestoreReport> {
  let { id, state } = jobOf(await call("folder-restore/preview", { key, selection }));
  while ("running" in state) {
    await sleep(POLL_MS);
    state = jobOf(await call("folder-restore/progress", { id })).state;
  }
  if ("failed" in state) throw new Error(state.failed);
  return state.finished;
}

function total({ folders, omitted }: FolderRestoreReport): string {
  const count = folders.reduce((sum, { restored }) => sum + restored, 0);
  return `${omitted > 0 ? "at least " : ""}${plural(count, "message")}`;
}

export function RestorePage({ query }: { query: URLSearchParams }) {
  const snapshots = useLoad(listSnapshots, []);
  const [backup, setBackup] = useState<OpenBackup>();
  const id = query.get("job");
  const close = (
    <button type="button" onClick={() => setBackup(undefined)}>
      Close backup
    </button>
  );
  return (
    <>
      <PageHeader title="Restore" summary="Bring back deleted mail from a backup. Existing mail is not changed." />
      {id && <JobCard key={id} id={id} />}
      {backup ? (
        <Card title={`${backup.selection.account} at ${formatTime(backup.selection.at)}`} actions={close}>
          <Report
            report={backup.report}
            counted="Missing when opened"
            actions={({ name }) => (
              <ActionButton label="Restore" needs="folder-restore/start" action={() => restoreFolder(backup, name)} />
            )}
          />
        </Card>
      ) : (
        <Card title="Open a backup">
          <Loaded load={snapshots}>
            {(points) =>
              points.length > 0 ? (
                <OpenForm points={points} account={query.get("account")} onOpen={setBackup} />
              ) : (
                <p class="placeholder">There are no backups yet.</p>
              )
            }
          </Loaded>
        </Card>
      )}
    </>
  );
}

interface OpenFormProps {
  points: RecoveryPoint[];
  account: string | null;
  onOpen: (backup: OpenBackup) => void;
}

function OpenForm({ points, account, onOpen }: OpenFormProps) {
  const [failure, setFailure] = useState("");
  const [isBusy, setBusy] = useState(false);
  const { form, controls } = useForm([
    { name: "account", label: "Account", initial: account, placeholder: "alice@example.org" },
    {
      name: "snapshot",
      label: "Snapshot",
      type: "select",
      options: [...points.map(({ at }) => [String(at), formatTime(at)] as const), [OTHER_TIME, "Another time…"]],
      hint: "Choose a time before the mail was deleted.",
    },
    {
      name: "time",
      label: "Time",
      hint: "Local time, such as 2026-03-09 14:05, or 2h for two hours ago.",
      when: (form) => form.text("snapshot") === OTHER_TIME,
    },
    {
      name: "key",
      label: "Secret key",
      type: "textarea",
      placeholder: "AGE-SECRET-KEY-1…",
      hint: "Paste the key file. It is sent to a node, which keeps it in memory only while it reads the backup.",
    },
  ]);
  const submit = async (event: Event) => {
    event.preventDefault();
    if (isBusy) return;
    setBusy(true);
    setFailure("");
    try {
      const snapshot = form.text("snapshot");
      const at = snapshot === OTHER_TIME ? Date.parse(parseTime(form.text("time"))) : Number(snapshot);
      const [key, selection] = [form.text("key").trim(), { account: form.text("account"), at }];
      onOpen({ key, selection, report: await preview(key, selection) });
    } catch (error) {
      setFailure(messageOf(error));
    }
    setBusy(false);
  };
  return (
    // Without `autocomplete="off"`, browsers save the key to disk with the tab's session.
    <form class="stack" autocomplete="off" aria-busy={isBusy} onSubmit={submit}>
      {controls}
      {failure && (
        <Notice tone="bad">
          <Prose text={failure} />
        </Notice>
      )}
      <div class="row">
        <button type="submit" class="primary" aria-disabled={isBusy}>
          {isBusy ? "Reading the backup…" : "Show folders"}
        </button>
      </div>
    </form>
  );
}

function restoreFolder({ key, selection: { account, at } }: OpenBackup, folder: string): Action {
  return {
    title: "Start restore",
    fields: [
      {
        name: "into",
        label: "Copy into folder",
        optional: true,
        placeholder: "Restored",
        hint: "Keeps a full copy apart from existing mail.",
      },
    ],
    plan: (form) => {
      const into = form.optional("into");
      const selection = { account, at, folder, into_folder: into };
      const mail = `${folder} and its subfolders held at ${formatTime(at)}`;
      return plan({
        effect: into
          ? `Copies the messages that ${mail} into ${into}/${folder} of ${account}.`
          : `Adds the missing messages that ${mail} to ${account}. Existing mail is not changed.`,
        command: [
          "restore",
          "account",
          account,
          option("--key", "backup.key"),
          option("--at", new Date(at).toISOString()),
          option("--mailbox", folder),
          option("--into-mailbox", into),
        ],
        dryRun: async () => <Report report={await preview(key, selection)} counted="To restore" />,
        run: () => call("folder-restore/start", { key, selection }),
        after: (reply) => navigate(["restore"], { account, job: jobOf(reply).id }),
      });
    },
  };
}

function JobCard({ id }: { id: string }) {
  const isRunning = useRef(false);
  const read = async () => {
    const job = jobOf(await call("folder-restore/progress", { id }));
    isRunning.current = "running" in job.state;
    return job;
  };
  const load = useLoad(read, [id], { everyMs: isRunning.current ? POLL_MS : undefined });
  return (
    <Card title="Restore job">
      <Loaded load={load}>
        {({ selection, node, state, dry_run }) => (
          <>
            <div role="status">
              {"running" in state && <Notice>Running: {state.running}. It continues if you leave this page.</Notice>}
              {"failed" in state && (
                <Notice tone="bad">
                  The restore failed: <Prose text={state.failed} />
                </Notice>
              )}
              {"finished" in state && (
                <Notice tone={state.finished.losses.length > 0 ? "warn" : "good"}>
                  {dry_run ? "Would restore" : "Restored"} {total(state.finished)}.
                  {state.finished.folders.every(({ restored }) => restored === 0) &&
                    " If mail is still missing, choose another time."}
                </Notice>
              )}
            </div>
            <Facts
              items={[
                ["Account", selection.account],
                ["Folder", selection.folder],
                ["Point in time", formatTime(selection.at)],
                ["Node", node],
              ]}
            />
            {"finished" in state && <Report report={state.finished} counted={dry_run ? "To restore" : "Restored"} />}
          </>
        )}
      </Loaded>
    </Card>
  );
}

interface ReportProps {
  report: FolderRestoreReport;
  /** Title of the column of messages that are missing or restored. */
  counted: string;
  actions?: (folder: RestoredFolder) => ComponentChildren;
}

function Report({ report: { folders, warnings, losses, omitted }, counted, actions }: ReportProps) {
  return (
    <>
      {warnings.map((text) => (
        <Notice key={text} tone="warn">
          <Prose text={text} />
        </Notice>
      ))}
      {losses.length > 0 && (
        <Notice tone="bad">
          The backup is damaged. This cannot be restored:
          <ul>
            {losses.map((text) => (
              <li key={text}>{text}</li>
            ))}
          </ul>
        </Notice>
      )}
      {omitted > 0 && (
        <Notice tone="warn">This report leaves out {plural(omitted, "line")}. The command line shows all.</Notice>
      )}
      <Table
        label="Folders"
        rows={folders}
        empty="The account had no folders at that time."
        actions={actions}
        columns={[
          { title: "Folder", value: ({ name }) => name },
          { title: "In the backup", value: ({ messages }) => messages, numeric: true },
          { title: "Moved since", value: ({ moved }) => moved, numeric: true },
          { title: counted, value: ({ restored }) => restored, numeric: true },
        ]}
      />
    </>
  );
}

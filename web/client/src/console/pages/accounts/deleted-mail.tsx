/** The deleted mail that an account keeps: counts by mailbox, and its restore. */
import type { DeletedFolder } from "../../api-types.ts";
import {
  type Action,
  ActionButton,
  Card,
  type Column,
  call,
  Loaded,
  option,
  parseTime,
  plan,
  plural,
  type Request,
  Table,
  useLoad,
} from "../../kit/index.ts";

const COUNTS = ["restored", "present", "diverted", "over_quota", "failed"] as const;

/** Sends the request for every page, and sums up the counts. */
async function restorePages(selection: Request<"restore-deleted">["selection"], dry_run: boolean) {
  const folders = new Map<string, DeletedFolder>();
  for (let cursor: number | null = null; ;) {
    const body: Request<"restore-deleted"> = { selection, dry_run, cursor };
    const page = (await call("restore-deleted", body)).deleted_mail;
    for (const folder of page.folders) {
      const before = folders.get(folder.name);
      for (const key of COUNTS) folder[key] += before?.[key] ?? 0;
      folders.set(folder.name, { ...folder, failure: folder.failure ?? before?.failure ?? null });
    }
    cursor = page.next ?? null;
    if (cursor === null) return { days: page.keep_days, rows: [...folders.values()] };
  }
}

function remarks({ diverted, over_quota, failed, failure }: DeletedFolder): string {
  return [
    diverted > 0 && `${diverted} below Recovered: the mailbox has gained readers`,
    over_quota > 0 && `${over_quota} refused: raise the quota`,
    failed > 0 && `${failed} refused: ${failure}`,
  ]
    .filter(Boolean)
    .join("; ");
}

function tableOf(rows: DeletedFolder[], title: string) {
  const columns: Column<DeletedFolder>[] = [
    { title: "Mailbox", value: (row) => row.name },
    { title, value: (row) => row.restored, numeric: true },
    { title: "Still there", value: (row) => row.present, numeric: true },
    { title: "Remarks", value: remarks },
  ];
  return { label: "Deleted mail", empty: "There is no such deleted mail.", columns, rows };
}

export function restoreDeleted(address: string, mailbox?: string): Action {
  const hint = "A local time such as 2027-01-02 14:00, or a span such as 2h.";
  return {
    title: `Restore deleted mail of ${address}`,
    confirm: "Restore",
    fields: [
      { name: "since", label: "Deleted since", optional: true, hint },
      { name: "until", label: "Deleted before", optional: true, hint },
    ],
    plan: (form) => {
      const [since, until] = ["since", "until"].map((name) =>
        form.flag(name) ? parseTime(form.text(name)) : undefined,
      );
      const [sinceMs, untilMs] = [since, until].map((time) => (time ? Date.parse(time) : undefined));
      const selection = { address, mailbox, since: sinceMs, until: untilMs };
      return plan({
        effect: `Restores the mail that was deleted from ${mailbox ? `${mailbox} and its children` : "any mailbox"}. Existing mail is not changed.`,
        command: [
          "restore",
          "deleted",
          address,
          option("--mailbox", mailbox),
          option("--since", since),
          option("--until", until),
        ],
        dryRun: async () => <Table {...tableOf((await restorePages(selection, true)).rows, "To restore")} />,
        run: () => restorePages(selection, false),
        result: ({ rows }) => <Table {...tableOf(rows, "Restored")} />,
      });
    },
  };
}

export function DeletedMailTab({ address }: { address: string }) {
  const load = useLoad(() => restorePages({ address }, true), [address]);
  const button = (label: string, mailbox?: string) => (
    <ActionButton label={label} needs="restore-deleted" action={() => restoreDeleted(address, mailbox)} />
  );
  return (
    <Card title="Deleted mail" actions={!!load.data?.rows.length && button("Restore all")}>
      <Loaded load={load}>
        {({ days, rows }) =>
          days > 0 ? (
            <>
              <p>Deleted mail is kept for up to {plural(days, "day")}.</p>
              <Table {...tableOf(rows, "To restore")} actions={({ name }) => button("Restore", name)} />
            </>
          ) : (
            <p class="placeholder">This account keeps no deleted mail. Only a backup has it.</p>
          )
        }
      </Loaded>
    </Card>
  );
}

/** Account moves between shards, and rebalancing. */
import type { AccountMoveInfo, AccountMoveRequest, ClusterStatus } from "../api-types.ts";
import {
  type Action,
  ActionButton,
  Card,
  type Column,
  call,
  formatSize,
  Loaded,
  Notice,
  Progress,
  plan,
  plural,
  Table,
  useLoad,
} from "../kit/index.ts";
import { Warnings } from "./parts/notices.tsx";
import { RateLimitButton } from "./rate-limit.tsx";

const LIST_POLL_MS = 5000;
const PROGRESS_POLL_MS = 1000;
/** Length of a full page of `move-list`. */
const LISTED_MAX = 1000;

const OUTCOMES = {
  asked: "queued",
  there: "already there",
  "moves-elsewhere": "already moving elsewhere",
  "would-move": "will move",
};

const ROUTE_COLUMNS: Column<AccountMoveInfo | AccountMoveRequest>[] = [
  { title: "Account", value: (move) => move.user },
  { title: "Shard", value: ({ from, to }) => `${from} → ${to}` },
];

const MOVE_COLUMNS: Column<AccountMoveInfo>[] = [
  ...ROUTE_COLUMNS,
  {
    title: "State",
    value: (move) => [move.paused && !move.settled ? "paused" : move.state, move.cause].filter(Boolean).join(": "),
  },
  { title: "Copied", numeric: true, value: (move) => `${plural(move.messages, "message")}, ${formatSize(move.bytes)}` },
];

const PLAN_COLUMNS: Column<AccountMoveRequest>[] = [
  ...ROUTE_COLUMNS,
  { title: "Size", numeric: true, value: (move) => formatSize(move.bytes) },
  { title: "Plan", value: (move) => [OUTCOMES[move.outcome], move.why].filter(Boolean).join(": ") },
];

export function Moves({ cluster }: { cluster: ClusterStatus }) {
  const load = useLoad(() => call("move-list", { pending: true }), [], { everyMs: LIST_POLL_MS });
  const isPaused = load.data?.paused ?? false;
  const buttons = (
    <>
      <RateLimitButton operation="move-rate" rate={load.data?.rate_bytes_per_second} />
      <ActionButton label={isPaused ? "Resume" : "Pause"} needs="move-pause" action={() => setPaused(!isPaused)} />
      <ActionButton label="Rebalance" needs="rebalance" action={rebalance} />
      <ActionButton label="Move accounts" needs="mailbox-move" action={() => moveAccounts(cluster)} />
    </>
  );
  const actions = (move: AccountMoveInfo) =>
    !move.settled && <ActionButton label="Cancel" needs="move-cancel" action={() => cancel(move)} />;
  return (
    <Card title="Account moves" actions={buttons}>
      {isPaused && <Notice tone="warn">All moves are paused.</Notice>}
      {cluster.auto_rebalance && <p class="muted">Automatic rebalancing: {cluster.auto_rebalance.activity}</p>}
      {load.data?.moves.length === LISTED_MAX && (
        <Notice>Only the oldest {plural(LISTED_MAX, "move")} are listed.</Notice>
      )}
      <Loaded load={load}>
        {({ moves }) => (
          <Table label="Moves" empty="No account is moving." columns={MOVE_COLUMNS} rows={moves} actions={actions} />
        )}
      </Loaded>
    </Card>
  );
}

const planTable = (moves: AccountMoveRequest[]) => (
  <Table label="Planned moves" empty="No account needs to move." columns={PLAN_COLUMNS} rows={moves} />
);

/** Message counts of the accepted moves by id, and the other requests, whose id may be that of an earlier move. */
export function splitRequests(requested: AccountMoveRequest[]) {
  const accepted = requested.filter(({ outcome }) => outcome === "asked");
  const skipped = requested.filter(({ outcome }) => outcome !== "asked");
  const totals = new Map(accepted.flatMap(({ id, messages }) => (typeof id === "number" ? [[id, messages]] : [])));
  return { totals, skipped };
}

function MoveProgress({ requested }: { requested: AccountMoveRequest[] }) {
  const { totals, skipped } = splitRequests(requested);
  const load = useLoad(() => call("move-show", { ids: [...totals.keys()] }), [], { everyMs: PROGRESS_POLL_MS });
  const share = (move: AccountMoveInfo) => (move.settled ? 1 : Math.min(1, move.messages / (totals.get(move.id) || 1)));
  if (totals.size === 0) return planTable(requested);
  return (
    <Loaded load={load}>
      {({ moves }) => (
        <>
          <Progress label="Moves" value={moves.reduce((sum, move) => sum + share(move), 0)} max={totals.size} />
          <p>
            {moves.filter((move) => move.settled).length} of {plural(totals.size, "move")} ended. Moves continue if you
            close this.
          </p>
          <Table label="Requested moves" columns={MOVE_COLUMNS} rows={moves} />
          {skipped.length > 0 && planTable(skipped)}
        </>
      )}
    </Loaded>
  );
}

const moveAccounts = ({ groups }: ClusterStatus): Action => ({
  title: "Move accounts",
  fields: [
    { name: "users", label: "Accounts", hint: "Addresses, separated by commas or spaces." },
    {
      name: "to",
      label: "Destination",
      type: "select",
      options: groups
        .filter(({ shard }) => shard > 0)
        .map(({ shard, leader }) => [`shard:${shard}`, `Shard ${shard} (leader: ${leader ?? "none"})`]),
    },
  ],
  plan(form) {
    const request = { users: form.list("users"), to: form.text("to") };
    return plan({
      effect: `${plural(request.users.length, "account")} will move to ${request.to.replace(":", " ")} while in use, and be pinned there.`,
      command: ["cluster", "move", request.users, "--to", request.to],
      dryRun: async () => planTable((await call("mailbox-move", { ...request, dry_run: true })).asked),
      run: () => call("mailbox-move", request),
      result: ({ asked }) => <MoveProgress requested={asked} />,
    });
  },
});

const rebalance = (): Action => ({
  title: "Rebalance",
  plan: () =>
    plan({
      effect: "Accounts, including pinned ones, will move while in use to even out the shards' size and load.",
      command: ["cluster", "rebalance"],
      dryRun: async () => {
        const { moves, unreached } = await call("rebalance", { plan: true });
        const gaps = unreached.map(
          ({ node, why }) => `The plan ignores load, because ${node} did not report it: ${why}`,
        );
        return (
          <>
            <Warnings lines={gaps} />
            {planTable(moves)}
          </>
        );
      },
      run: () => call("rebalance", {}),
      result: ({ moves }) => <MoveProgress requested={moves} />,
    }),
});

const setPaused = (paused: boolean): Action => ({
  title: paused ? "Pause moves" : "Resume moves",
  plan: () => ({
    effect: paused
      ? "All moves, including future ones, will wait until you resume them."
      : "Moves will continue, except those that were paused individually.",
    command: ["cluster", "move", paused ? "pause" : "resume"],
    run: () => call("move-pause", { paused }),
  }),
});

const cancel = ({ id, user, from }: AccountMoveInfo): Action => ({
  title: "Cancel move",
  plan: () => ({
    effect: `${user} will stay on shard ${from}, unless the move has already been committed.`,
    command: ["cluster", "move", "cancel", id],
    run: () => call("move-cancel", { ids: [id] }),
  }),
});

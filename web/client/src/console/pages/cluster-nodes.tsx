/** The table of nodes, and the actions that add, drain and remove them. */
import type { ClusterNodeStatus, ClusterStatus } from "../api-types.ts";
import {
  type Action,
  ActionButton,
  Badge,
  Card,
  type Column,
  call,
  formatSize,
  option,
  plan,
  plural,
  Secret,
  Table,
} from "../kit/index.ts";
import { isDown, isDrained, membersOf, nodeState, outcomeOf, scenariosOf } from "./cluster-model.ts";

/** The default of `mailrook node token`. */
const JOIN_TOKEN_SECONDS = 3600;

const COLUMNS: Column<ClusterNodeStatus>[] = [
  { title: "Node", value: (node) => node.name },
  {
    title: "State",
    value: (node) => nodeState(node).text,
    cell: (node) => <Badge tone={nodeState(node).tone}>{nodeState(node).text}</Badge>,
  },
  { title: "Role", value: (node) => node.front?.join(", ") ?? (node.witness ? "witness" : "store") },
  { title: "Address", value: (node) => node.address },
  { title: "Replicas", numeric: true, value: (node) => node.copies },
  { title: "Leaders", numeric: true, value: (node) => node.leads },
  { title: "Log lag", numeric: true, value: (node) => (isDown(node) ? null : node.lag) },
  {
    title: "Disk latency",
    numeric: true,
    value: ({ latency }) => latency && `${Math.max(latency.fsync_ms, latency.read_ms)} ms`,
  },
  {
    title: "Round trip",
    numeric: true,
    value: ({ latency }) => (typeof latency?.round_trip_ms === "number" ? `${latency.round_trip_ms} ms` : null),
  },
  { title: "Data", numeric: true, value: ({ disk }) => disk && formatSize(disk.replica_bytes) },
  {
    title: "Disk",
    numeric: true,
    value: ({ disk, disk_free_bytes: free }) =>
      disk ? `${Math.floor((100 * disk.used_bytes) / disk.total_bytes)} %` : free && `${formatSize(free)} free`,
  },
];

export function Nodes({ cluster }: { cluster: ClusterStatus }) {
  const actions = (node: ClusterNodeStatus) => (
    <>
      {isDown(node) && <ActionButton label="Replace" danger needs="node-replace" action={() => replace(node)} />}
      {isDrained(node) && node.copies === 0 && (
        <ActionButton label="Remove" danger needs="node-remove" action={() => remove(node)} />
      )}
      <ActionButton
        label={isDrained(node) ? "Undrain" : "Drain"}
        needs="node-drain"
        action={() => (isDrained(node) ? undrain(node) : drain(node, cluster))}
      />
    </>
  );
  return (
    <Card title="Nodes" actions={<ActionButton label="Add node" needs="node-token" action={addNode} />}>
      <Table label="Nodes" columns={COLUMNS} rows={membersOf(cluster)} actions={actions} />
    </Card>
  );
}

const drain = ({ name, copies }: ClusterNodeStatus, cluster: ClusterStatus): Action => ({
  title: `Drain ${name}`,
  confirm: "Drain",
  fields: [
    {
      name: "keep",
      label: "Keep its replicas",
      type: "checkbox",
      initial: true,
      hint: "Enough for a restart or an upgrade.",
    },
    { name: "end", label: "End its sessions after", optional: true, placeholder: "10m" },
  ],
  plan(form) {
    const request = {
      name,
      draining: true,
      keep_copies: form.flag("keep"),
      end_sessions_after_seconds: form.duration("end"),
    };
    const scenario = scenariosOf(cluster).find((each) => each.name === name);
    const replicas = request.keep_copies
      ? scenario && outcomeOf(scenario).text
      : `Its ${plural(copies, "replica")} will move as soon as another node can take them.`;
    const sessions = form.flag("end") ? `end after ${form.text("end")}` : "continue";
    return {
      effect: `New clients will go to other nodes, and open sessions will ${sessions}. ${replicas ?? ""}`,
      command: [
        "node",
        "drain",
        name,
        option("--keep-replicas", request.keep_copies),
        option("--end-sessions-after", form.text("end")),
      ],
      run: () => call("node-drain", request),
    };
  },
});

const undrain = ({ name }: ClusterNodeStatus): Action => ({
  title: `Undrain ${name}`,
  confirm: "Undrain",
  plan: () => ({
    effect: `${name} will take clients and replicas again.`,
    command: ["node", "undrain", name],
    run: () => call("node-drain", { name, draining: false }),
  }),
});

const remove = ({ name }: ClusterNodeStatus): Action => ({
  title: `Remove ${name}`,
  plan: () => ({
    effect: `${name} will leave the cluster permanently. Its data directory cannot be reused.`,
    command: ["node", "remove", name],
    run: () => call("node-remove", { name }),
  }),
});

const replace = ({ name }: ClusterNodeStatus): Action => ({
  title: `Replace ${name}`,
  plan: () => ({
    effect: `${name} will be removed permanently, and refused if it comes back. Its replicas will be rebuilt as soon as another node can take them.`,
    command: ["node", "replace", name],
    run: () => call("node-replace", { name }),
  }),
});

const addNode = (): Action => ({
  title: "Add node",
  confirm: "Create join token",
  plan: () =>
    plan({
      effect: "Anyone with the join token will be able to add one node to the cluster within an hour.",
      command: ["node", "token"],
      run: () => call("node-token", { lifetime_seconds: JOIN_TOKEN_SECONDS }),
      result: ({ token }) => (
        <>
          <p>
            On the new machine, run <code>mailrook setup --join -</code> and paste the token.
          </p>
          <Secret label="Join token" text={token} />
        </>
      ),
    }),
});

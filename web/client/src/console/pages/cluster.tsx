/** The cluster: its replicas, its nodes, and data on the move. */
import type { ClusterStatus, LocalClusterView, ReplicaCatchUp, ServerStatus } from "../api-types.ts";
import { useOverview } from "../health.tsx";
import {
  Card,
  can,
  formatDuration,
  formatSize,
  Loaded,
  Notice,
  PageHeader,
  Progress,
  Prose,
  plural,
  Table,
} from "../kit/index.ts";
import { ClusterMap } from "./cluster-map.tsx";
import { listShards, membersOf } from "./cluster-model.ts";
import { Moves } from "./cluster-moves.tsx";
import { Nodes } from "./cluster-nodes.tsx";

function summaryOf(cluster: ClusterStatus): string {
  const shards = cluster.groups.filter(({ shard }) => shard > 0).length;
  return [
    plural(membersOf(cluster).length, "node"),
    plural(shards, "shard"),
    `target of ${plural(cluster.copies, "replica")}`,
    `a spare node replaces a lost one after ${formatDuration(cluster.heal_after_ms / 1000)}`,
  ].join(" · ");
}

export function ClusterPage() {
  const load = useOverview();
  const cluster = load.data?.status.cluster;
  return (
    <>
      <PageHeader title="Cluster" summary={cluster && summaryOf(cluster)} />
      <Loaded load={load}>
        {(overview) =>
          overview?.severity === "unknown" ? (
            <Notice>{overview.verdict}</Notice>
          ) : (
            overview && <Cluster {...overview.status} />
          )
        }
      </Loaded>
    </>
  );
}

function Cluster({ cluster, cluster_unreached, catch_ups = [], hostname, ready, not_ready_because }: ServerStatus) {
  if (cluster_unreached) return <LocalView {...cluster_unreached} />;
  if (!cluster && !ready) return <Notice tone="bad">This node is not ready: {not_ready_because.join("; ")}</Notice>;
  if (!cluster) {
    return (
      <Card title="Standalone server">
        <p>
          {hostname} holds the only replica. If it fails, mail stops until it is repaired or restored from a backup.
        </p>
        <p>
          Three nodes survive the failure of any one. To start a cluster, run <code>mailrook setup --cluster</code>.
        </p>
      </Card>
    );
  }
  return (
    <>
      <ClusterMap cluster={cluster} />
      <Nodes cluster={cluster} />
      <ReplicaMoves cluster={cluster} catchUps={catch_ups} />
      {can("move-list") && <Moves cluster={cluster} />}
    </>
  );
}

function ReplicaMoves({
  cluster: { nodes, healing, stuck = [] },
  catchUps,
}: {
  cluster: ClusterStatus;
  catchUps: ReplicaCatchUp[];
}) {
  const draining = nodes.filter(({ state, copies }) => state === "draining" && copies > 0);
  const lines = [
    ...draining.map(({ name, copies }) => `${name} is draining: ${plural(copies, "replica")} left.`),
    ...healing,
  ];
  if (lines.length + stuck.length + catchUps.length === 0) return null;
  return (
    <Card title="Replica moves">
      <ul>
        {lines.map((line) => (
          <li key={line}>{line}</li>
        ))}
      </ul>
      {stuck.map(({ node, shards, why }) => (
        <Notice key={node + why} tone="warn">
          {node} keeps {listShards(shards)}: <Prose text={why} />
        </Notice>
      ))}
      {catchUps.map(({ node, shard, percent, received_bytes, remaining_seconds, last_error }) => (
        <p key={`${node} ${shard}`} class="row">
          <Progress label={`${listShards([shard])} on ${node}`} value={percent} max={100} />
          {node} has received {formatSize(received_bytes)} of {listShards([shard])}
          {remaining_seconds ? `, ${formatDuration(remaining_seconds)} left` : ""}
          {last_error && `. Last error: ${last_error}`}
        </p>
      ))}
    </Card>
  );
}

function LocalView({ error, nodes, copies }: LocalClusterView) {
  return (
    <>
      <Notice tone="bad">This node cannot reach a quorum, and shows only its own view: {error}</Notice>
      <Card title="Other nodes">
        <Table
          label="Other nodes"
          rows={nodes}
          columns={[
            { title: "Node", value: (node) => node.name },
            { title: "Address", value: (node) => node.address },
            { title: "Link", value: (node) => node.link },
            { title: "Reason", value: (node) => node.trouble },
          ]}
        />
      </Card>
      <Card title="Replicas on this node">
        <Table
          label="Local replicas"
          rows={copies}
          columns={[
            { title: "Shard", value: (replica) => replica.shard || "meta" },
            { title: "Role", value: (replica) => [replica.role, replica.stopped_because].filter(Boolean).join(": ") },
            { title: "Leader", value: (replica) => replica.leader ?? "none" },
            { title: "Voters", value: (replica) => replica.voters.join(", ") },
          ]}
        />
      </Card>
    </>
  );
}

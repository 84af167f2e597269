/** The overview: whether mail flows and is safe, and what needs fixing. */
import { Icon } from "../../ui/icons.tsx";
import type { BackupStatus, CertificateInfo, NodeMemory, Overview, ServerStatus } from "../api-types.ts";
import { useOverview } from "../health.tsx";
import {
  type Action,
  ActionButton,
  Badge,
  Card,
  type Column,
  call,
  Facts,
  Findings,
  formatCount,
  formatDuration,
  formatSize,
  formatTime,
  href,
  Loaded,
  PageHeader,
  Progress,
  plural,
  SEVERITY_TONES,
  Table,
} from "../kit/index.ts";
import { isDown, membersOf, shardState } from "./cluster-model.ts";

const CERTIFICATE_COLUMNS: Column<CertificateInfo>[] = [
  { title: "Certificate", value: (row) => row.name, cell: (row) => <code>{row.name}</code> },
  { title: "Expires", numeric: true, value: (row) => formatTime(row.expires) },
  {
    title: "Time left",
    numeric: true,
    value: (row) => row.expires_in_seconds,
    cell: ({ expires_in_seconds: left }) => (left > 0 ? formatDuration(left) : <Badge tone="bad">expired</Badge>),
  },
];

const MEMORY_COLUMNS: Column<NodeMemory>[] = [
  { title: "Node", value: (row) => row.node },
  { title: "Resident", numeric: true, value: ({ resident_bytes: bytes }) => bytes && formatSize(bytes) },
  { title: "Budget", numeric: true, value: (row) => `${formatSize(row.budget_bytes)} (${row.budget_source})` },
  {
    title: "Messages in transit",
    numeric: true,
    value: (row) => `${formatSize(row.pool_used_bytes)} of ${formatSize(row.pool_bytes)}`,
  },
];

export function OverviewPage() {
  const load = useOverview();
  const status = load.data?.status;
  return (
    <>
      <PageHeader
        title="Overview"
        summary={
          status && `${status.hostname} · Mailrook ${status.version} · up for ${formatDuration(status.uptime_seconds)}`
        }
      />
      <Loaded load={load}>
        {(overview) =>
          overview && (
            <>
              <Verdict {...overview} severity={load.error ? "unknown" : overview.severity} />
              {overview.severity !== "unknown" && <Details {...overview} />}
            </>
          )
        }
      </Loaded>
    </>
  );
}

function Verdict({ verdict, severity, problems }: Overview) {
  const icon = severity === "unknown" ? "clock" : problems.length > 0 ? "warning" : "check";
  return (
    <p class={`notice verdict ${SEVERITY_TONES[severity]}`}>
      <Icon name={icon} /> {verdict}
    </p>
  );
}

function Details({ problems, advice, status }: Overview) {
  return (
    <>
      <Figures {...status} />
      {problems.length > 0 && (
        <Card title="Problems">
          <Findings findings={problems} />
        </Card>
      )}
      {advice.length > 0 && (
        <Card title="Advice">
          <Findings findings={advice} />
        </Card>
      )}
      <div class="columns">
        {status.backup ? (
          <Backup {...status.backup} />
        ) : (
          <Card title="Backup">
            <p class="placeholder">
              {status.ready ? "No backups are configured." : "Unknown while this node is not ready."}
            </p>
          </Card>
        )}
        <Card title="Certificates of this node">
          <Table
            label="Certificates"
            empty="No certificate is loaded."
            columns={CERTIFICATE_COLUMNS}
            rows={status.certificates ?? []}
          />
        </Card>
      </div>
      {status.memory && (
        <Card title="Memory">
          <Table label="Memory" columns={MEMORY_COLUMNS} rows={status.memory} />
        </Card>
      )}
    </>
  );
}

function Figure({ page, label, value, detail }: Record<"page" | "label" | "value" | "detail", string>) {
  return (
    <a class="card" href={href([page])}>
      <span class="muted">{label}</span>
      <strong>{value}</strong>
      <small class="muted">{detail}</small>
    </a>
  );
}

function Figures({ cluster, queue, listeners }: ServerStatus) {
  const nodes = cluster ? membersOf(cluster) : [];
  const down = nodes.filter(isDown).map(({ name }) => name);
  const shards = cluster?.groups.filter(({ shard }) => shard > 0).map((group) => shardState(cluster, group)) ?? [];
  const available = shards.filter(({ tone }) => tone !== "bad").length;
  const connections = listeners.reduce((sum, listener) => sum + listener.connections, 0);
  const queueDetails = [
    queue?.oldest_age_ms && `oldest: ${formatDuration(queue.oldest_age_ms / 1000)}`,
    queue?.scheduled && `${plural(queue.scheduled, "job")} scheduled`,
  ];
  const queueDetail = queueDetails.filter(Boolean).join(", ") || "outgoing mail";
  return (
    <div class="figures">
      {cluster && (
        <Figure
          page="cluster"
          label="Nodes up"
          value={`${nodes.length - down.length} of ${nodes.length}`}
          detail={`down: ${down.join(", ") || "none"}`}
        />
      )}
      {cluster && (
        <Figure
          page="cluster"
          label="Shards available"
          value={`${available} of ${shards.length}`}
          detail={`target: ${plural(cluster.copies, "replica")} each`}
        />
      )}
      {queue && (
        <Figure
          page="queue"
          label="Queued messages"
          value={formatCount(queue.queued_messages)}
          detail={queue.unreached?.length ? "some shards are not counted" : queueDetail}
        />
      )}
      {queue && queue.held > 0 && (
        <Figure page="held" label="Held mail" value={plural(queue.held, "job")} detail="waiting for review" />
      )}
      <Figure page="connections" label="Connections" value={formatCount(connections)} detail="on this node" />
    </div>
  );
}

function Backup({ to, last, verified, archived_until, every_seconds, run }: BackupStatus) {
  const backUp = (): Action => ({
    title: "Start backup",
    plan: () => ({
      effect: `A snapshot will be written to ${to} while mail keeps flowing.`,
      command: ["backup", "create"],
      run: () => call("backup-create", {}),
    }),
  });
  return (
    <Card title="Backup" actions={<ActionButton label="Back up now" needs="backup-create" action={backUp} />}>
      <Facts
        items={[
          ["Last verified", verified ? formatTime(verified) : "never"],
          ["Last snapshot", last ? `${formatTime(last.time)}, ${formatSize(last.bytes)}` : "none yet"],
          ["Archived until", archived_until && formatTime(archived_until)],
          ["Interval", formatDuration(every_seconds)],
          ["Repository", to],
          ["Running", run && !run.outcome && <Progress label="Backup" value={run.groups_done} max={run.groups} />],
        ]}
      />
    </Card>
  );
}

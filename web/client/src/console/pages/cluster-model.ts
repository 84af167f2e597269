/** Readings of the cluster's status: states of nodes and shards, and the effect of a failure. */
import type {
  ClusterNodeStatus,
  ClusterStatus,
  NodeLossImpact,
  RaftGroupStatus,
  ZoneLossImpact,
} from "../api-types.ts";
import type { Tone } from "../kit/layout.tsx";

export interface State {
  tone: Tone;
  text: string;
}

/** A hypothetical failure, with the impact that the server has computed for it. */
export interface Scenario {
  name: string;
  nodes: string[];
  impact: NodeLossImpact | ZoneLossImpact;
}

const NAME_ORDER = new Intl.Collator("en", { numeric: true });
const ALTERNATIVES = new Intl.ListFormat("en", { type: "disjunction" });

export const isDown = (node: ClusterNodeStatus) => !node.reachable && !node.reached_by;
export const isDrained = (node: ClusterNodeStatus) => node.state === "draining" || Boolean(node.client_drain);
export const membersOf = (cluster: ClusterStatus) =>
  cluster.nodes
    .filter((node) => node.state !== "removed")
    .sort((one, other) => NAME_ORDER.compare(one.name, other.name));
export const zoneName = (zone: string) => (zone ? `zone ${zone}` : "the unnamed zone");

export function nodeState(node: ClusterNodeStatus): State {
  if (isDown(node)) return { tone: "bad", text: "down" };
  if (node.disk_full) return { tone: "bad", text: "disk full" };
  if (!node.reachable) return { tone: "warn", text: "partitioned" };
  if (node.degraded) return { tone: "warn", text: node.degraded };
  if (node.state === "draining" && node.copies > 0) return { tone: "warn", text: "draining" };
  return isDrained(node) ? { tone: "warn", text: "drained" } : { tone: "good", text: "up" };
}

export function shardState(cluster: ClusterStatus, group: RaftGroupStatus, scenario?: Scenario): State {
  const { shard, voters, leader } = group;
  const down = membersOf(cluster)
    .filter(isDown)
    .map(({ name }) => name);
  const alive = voters.filter((name) => !down.includes(name) && !scenario?.nodes.includes(name));
  if (2 * alive.length <= voters.length || scenario?.impact.without_quorum.includes(shard))
    return { tone: "bad", text: "no quorum" };
  if (scenario?.impact.without_room?.includes(shard)) return { tone: "bad", text: "no disk space" };
  if (!leader || down.includes(leader)) return { tone: "bad", text: "no leader" };
  const isShort = alive.length < voters.length || cluster.few_copies?.some(({ shards }) => shards.includes(shard));
  return isShort ? { tone: "warn", text: "under-replicated" } : { tone: "good", text: "healthy" };
}

export function scenariosOf(cluster: ClusterStatus): Scenario[] {
  const nodesIn = (zone: string) => membersOf(cluster).flatMap((node) => (node.zone === zone ? node.name : []));
  return [
    ...(cluster.losing_zones ?? []).map((impact) => ({
      name: zoneName(impact.zone),
      nodes: nodesIn(impact.zone),
      impact,
    })),
    ...cluster.losing.map((impact) => ({ name: impact.node, nodes: [impact.node], impact })),
  ];
}

export function listShards(shards: number[]): string {
  const numbered = shards.filter((shard) => shard > 0);
  const names =
    numbered.length > 8 ? `${numbered.length} shards` : `shard${numbered.length > 1 ? "s" : ""} ${numbered.join(", ")}`;
  return [shards.includes(0) && "the meta group", numbered.length > 0 && names].filter(Boolean).join(" and ");
}

export function outcomeOf({ name, impact }: Scenario): State {
  const effects: [number[], string][] = [
    [impact.without_quorum, "would lose quorum and stop"],
    [impact.without_room ?? [], "would refuse new mail for lack of disk space"],
    [impact.without_copy, "would have no intact replica left"],
  ];
  const harm = effects.flatMap(([shards, effect]) => (shards.length > 0 ? `${listShards(shards)} ${effect}` : []));
  if (harm.length > 0) return { tone: "bad", text: `If ${name} failed, ${harm.join("; ")}.` };
  return { tone: "good", text: `If ${name} failed, every shard would keep its quorum, and no mail would be lost.` };
}

/** Sums up all scenarios. */
export function resilienceOf(cluster: ClusterStatus): State {
  const scenarios = scenariosOf(cluster);
  const critical = scenarios.filter((each) => outcomeOf(each).tone === "bad").map(({ name }) => name);
  if (scenarios.length === 0) return { tone: "plain", text: "The effect of a failure is unknown." };
  const stopped = cluster.groups.filter(({ leader }) => !leader).map(({ shard }) => shard);
  if (stopped.length > 0) return { tone: "bad", text: `There is no leader for ${listShards(stopped)}.` };
  if (critical.length > 0)
    return { tone: "warn", text: `Mail would be interrupted if ${ALTERNATIVES.format(critical)} failed.` };
  return {
    tone: "good",
    text: `Every shard survives the failure of any one node${cluster.losing_zones?.length ? " or zone" : ""}.`,
  };
}

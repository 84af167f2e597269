/** The cluster as one picture: a row for each node, grouped by zone, and a column for each shard. */
import { useState } from "preact/hooks";
import type { ClusterNodeStatus, ClusterStatus, RaftGroupStatus } from "../api-types.ts";
import { Badge, Card, formatSize, Notice, Scroller } from "../kit/index.ts";
import {
  isDown,
  listShards,
  membersOf,
  nodeState,
  outcomeOf,
  resilienceOf,
  scenariosOf,
  shardState,
  zoneName,
} from "./cluster-model.ts";

/** With more columns than this, marks shrink and only every fourth column shows its number. */
const WIDE_COLUMNS_MAX = 25;
const SYMBOLS = { good: "✓", warn: "!", bad: "×", plain: "" };

export function ClusterMap({ cluster }: { cluster: ClusterStatus }) {
  const [chosen, choose] = useState("");
  const scenarios = scenariosOf(cluster);
  const scenario = scenarios.find(({ name }) => name === chosen);
  const { tone, text } = scenario ? outcomeOf(scenario) : resilienceOf(cluster);
  const { groups } = cluster;
  const nodes = membersOf(cluster);
  const zones = [...new Set(nodes.map(({ zone }) => zone))].sort();
  const isDense = groups.length > WIDE_COLUMNS_MAX;
  const picker = (
    <label class="row what-if">
      What if this fails?
      <select value={scenario?.name ?? ""} onChange={(event) => choose(event.currentTarget.value)}>
        <option value="">Nothing</option>
        {scenarios.map(({ name }) => (
          <option key={name} value={name}>
            {name}
          </option>
        ))}
      </select>
    </label>
  );
  return (
    <Card title="Replicas" actions={picker}>
      <div aria-live="polite">
        <Notice tone={tone}>{text}</Notice>
      </div>
      <Scroller>
        <table class={isDense ? "cluster-map dense" : "cluster-map"} aria-label="Replicas by node and shard">
          <thead>
            <tr>
              <th scope="col">Shard</th>
              {groups.map(({ shard, bytes }) => (
                <th key={shard} scope="col" title={sizeOf({ bytes })}>
                  <span class={isDense && shard % 4 ? "visually-hidden" : "number"}>{shard || "meta"}</span>
                </th>
              ))}
            </tr>
            {!isDense && groups.some(({ bytes }) => bytes) && (
              <tr>
                <th scope="row">Size</th>
                {groups.map((group) => (
                  <td key={group.shard} class="muted">
                    {sizeOf(group)}
                  </td>
                ))}
              </tr>
            )}
          </thead>
          {zones.map((zone) => (
            <tbody key={zone}>
              {zones.some(Boolean) && (
                <tr class="zone">
                  <th scope="rowgroup" colSpan={groups.length + 1}>
                    {zoneName(zone)}
                    {zone === cluster.preferred_zone && " (preferred for leaders)"}
                  </th>
                </tr>
              )}
              {nodes
                .filter((node) => node.zone === zone)
                .map((node) => (
                  <NodeRow
                    key={node.id}
                    node={node}
                    groups={groups}
                    isSimulated={scenario?.nodes.includes(node.name)}
                  />
                ))}
            </tbody>
          ))}
          <tfoot>
            <tr>
              <th scope="row">{scenario ? "State after the failure" : "State"}</th>
              {groups.map((group) => {
                const { tone, text } = shardState(cluster, group, scenario);
                return (
                  <td key={group.shard} title={`${listShards([group.shard])}: ${text}`}>
                    <span class={`mark ${tone}`} role="img" aria-label={text}>
                      {SYMBOLS[tone]}
                    </span>
                  </td>
                );
              })}
            </tr>
          </tfoot>
        </table>
      </Scroller>
      <ul class="legend" aria-hidden="true">
        {["leader", "follower", "learner", "unreachable"].map((role) => (
          <li key={role}>
            <span class={`mark ${role}`} /> {role}
          </li>
        ))}
        <li>
          <span class="mark warn">{SYMBOLS.warn}</span> under-replicated
        </li>
        <li>
          <span class="mark bad">{SYMBOLS.bad}</span> unavailable
        </li>
      </ul>
    </Card>
  );
}

const sizeOf = ({ bytes }: Pick<RaftGroupStatus, "bytes">) => (bytes ? formatSize(bytes) : undefined);

function roleIn({ leader, voters, learners }: RaftGroupStatus, node: string): string | undefined {
  if (leader === node) return "leader";
  return voters.includes(node) ? "follower" : learners.includes(node) ? "learner" : undefined;
}

function NodeRow({
  node,
  groups,
  isSimulated,
}: {
  node: ClusterNodeStatus;
  groups: RaftGroupStatus[];
  isSimulated?: boolean;
}) {
  const { tone, text } = nodeState(node);
  return (
    <tr>
      <th scope="row">
        <div>
          {node.name} {isSimulated ? <Badge>what if</Badge> : <Badge tone={tone}>{text}</Badge>}
        </div>
      </th>
      {node.front && (
        <td class="muted" colSpan={groups.length}>
          no replicas: {node.front.join(", ")}
        </td>
      )}
      {!node.front &&
        groups.map((group) => {
          const role = roleIn(group, node.name);
          const shown = isSimulated || isDown(node) ? "unreachable" : role;
          return (
            <td key={group.shard}>
              {role && (
                <span
                  class={`mark ${shown}`}
                  role="img"
                  aria-label={shown}
                  title={`${listShards([group.shard])}: ${shown}`}
                />
              )}
            </td>
          );
        })}
    </tr>
  );
}

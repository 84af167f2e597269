/** Warnings, and the gaps in a result. */
import type { SessionsEnded, UnreachedNode, UnreachedShard } from "../../api-types.ts";
import { Notice, plural } from "../../kit/index.ts";

type Line = string | false | null | undefined;

/** Shows the lines that are not empty, or nothing. */
export function Warnings({ lines }: { lines: Line[] }) {
  const shown = [...new Set(lines)].filter(Boolean);
  if (shown.length === 0) return null;
  return (
    <Notice tone="warn">
      {shown.map((line) => (
        <div key={line}>{line}</div>
      ))}
    </Notice>
  );
}

/** Shows a list under its title, or nothing if it is empty. */
export function TitledList({ title, items }: { title: string; items: string[] }) {
  if (items.length === 0) return null;
  return (
    <div class="titled-list">
      <strong>{title}</strong>
      <ul>
        {items.map((item) => (
          <li key={item}>{item}</li>
        ))}
      </ul>
    </div>
  );
}

/** Result of an action, or of its preview. */
export function Outcome({ text, warnings }: { text: string; warnings: Line[] }) {
  return (
    <div class="stack">
      <p>{text}</p>
      <Warnings lines={warnings} />
    </div>
  );
}

/** Describes the shards and nodes that did not respond, if any. */
export function unreachedText(unreached: (UnreachedShard | UnreachedNode)[] = []): string | undefined {
  const causes = unreached.map(
    (of) => `${"node" in of ? `node ${of.node}` : `shard ${of.shard ?? "list"}`} (${of.why})`,
  );
  return causes.length > 0 ? `Unreachable, and not included: ${[...new Set(causes)].join(", ")}.` : undefined;
}

/** Describes the rows that the server left out, if any. */
export function omittedText(count: number): string | undefined {
  return count > 0 ? `The list is truncated: ${plural(count, "more row")} not shown.` : undefined;
}

/** Reports the sessions that an action closed. */
export function sessionsClosed({ ended, unreached }: SessionsEnded) {
  return <Outcome text={`Closed ${plural(ended, "session")}.`} warnings={[unreachedText(unreached)]} />;
}

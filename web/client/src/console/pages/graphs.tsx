/** Graphs of the metrics that the cluster keeps about itself. */
import { useState } from "preact/hooks";
import type { MetricHistory, MetricPoint } from "../api-types.ts";
import {
  Card,
  type Column,
  call,
  formatCount,
  formatDuration,
  formatSize,
  formatTime,
  href,
  Loaded,
  Notice,
  PageHeader,
  type PageProps,
  Table,
  Tabs,
  useLoad,
} from "../kit/index.ts";
import { dailyTotals } from "./daily-totals.ts";
import { axisMax, pathsOf, xOf } from "./graph-geometry.ts";

const POLL_MS = 60_000;
/** Positions of the time labels, as shares of the width. */
const TICKS = [0, 0.25, 0.5, 0.75, 1];

type Metric = Exclude<keyof MetricPoint, "time" | "nodes">;

interface Graph {
  title: string;
  series: [Metric, string][];
  format: (value: number) => string;
  /** True for counts per step, which add up. */
  isCounter?: boolean;
}

const COUNTER = { format: formatCount, isCounter: true };

const SPAM_FILTER: Graph = {
  title: "Spam filter",
  series: [
    ["spam_caught", "Caught"],
    ["spam_reported", "Reported"],
    ["spam_rescued", "Rescued"],
  ],
  ...COUNTER,
};

const GRAPHS: Graph[] = [
  {
    title: "Traffic",
    series: [
      ["received", "Received"],
      ["sent", "Sent"],
    ],
    ...COUNTER,
  },
  {
    title: "Time to accept a message",
    series: [["accept_latency_us", "Mean latency"]],
    format: (us) => `${formatCount(Math.round(us / 100) / 10)} ms`,
  },
  {
    title: "Spam and rejections",
    series: [
      ["spam", "Spam"],
      ["rejected", "Rejected"],
    ],
    ...COUNTER,
  },
  SPAM_FILTER,
  {
    title: "Delivery failures",
    series: [
      ["deferred", "Deferred"],
      ["bounced", "Bounced"],
    ],
    ...COUNTER,
  },
  { title: "Queue", series: [["queued", "Queued"]], format: formatCount },
  { title: "Disk of the fullest node", series: [["disk_free_bytes", "Free disk"]], format: formatSize },
];

const textOf = ({ format }: Graph, value?: number | null) => (typeof value === "number" ? format(value) : "no data");

const formatDay = (time: string) => new Date(time).toLocaleDateString("en-GB", { dateStyle: "medium" });

const columnsOf = (graphs: Graph[], formatStep: (time: string) => string): Column<MetricPoint>[] => [
  { title: "Time", value: (point) => point.time, cell: (point) => formatStep(point.time) },
  ...graphs.flatMap((graph) =>
    graph.series.map(
      ([metric, title]): Column<MetricPoint> => ({
        title,
        numeric: true,
        value: (point) => point[metric],
        cell: (point) => textOf(graph, point[metric]),
      }),
    ),
  ),
];

export function GraphsPage({ query }: PageProps) {
  const range = query.get("range") === "month" ? "month" : "day";
  const load = useLoad(async () => (await call("metric-history", { range })).metric_history, [range], {
    everyMs: POLL_MS,
  });
  const step =
    load.data && `, in steps of ${formatDuration(load.data.step_seconds)}. The last step is still in progress.`;
  return (
    <>
      <PageHeader title="Graphs" summary={`All nodes together${step ?? ""}`} />
      <Tabs
        label="Period"
        items={["day", "month"].map((each) => [`Last ${each}`, href(["graphs"], { range: each }), each === range])}
      />
      <Loaded load={load}>{(history) => <Graphs {...history} isMonth={range === "month"} />}</Loaded>
    </>
  );
}

function Graphs({ points, incomplete, isMonth }: MetricHistory & { isMonth: boolean }) {
  const [cursor, setCursor] = useState(-1);
  const [dayCursor, setDayCursor] = useState(-1);
  // Users' corrections are too rare to show a trend in steps of two hours.
  const days = dailyTotals(
    points,
    SPAM_FILTER.series.map(([metric]) => metric),
  );
  const daily = { graph: { ...SPAM_FILTER, title: "Spam filter, per day" }, points: days, formatStep: formatDay };
  const style: Intl.DateTimeFormatOptions = isMonth ? { day: "numeric", month: "short" } : { timeStyle: "short" };
  const ticks = TICKS.flatMap((share) => points[Math.round(share * (points.length - 1))] ?? []).map(({ time }) =>
    new Date(time).toLocaleString("en-GB", style),
  );
  return (
    <>
      {incomplete.length > 0 && <Notice tone="warn">Some history is missing: {incomplete.join("; ")}</Notice>}
      <div class="columns">
        {GRAPHS.map((graph) =>
          isMonth && graph === SPAM_FILTER ? (
            <Chart key={graph.title} {...daily} ticks={ticks} cursor={dayCursor} setCursor={setDayCursor} />
          ) : (
            <Chart key={graph.title} {...{ graph, points, ticks, cursor, setCursor }} />
          ),
        )}
      </div>
      <details>
        <summary>Values as a table</summary>
        {isMonth && (
          <Table
            label={daily.graph.title}
            csv="spam"
            columns={columnsOf([SPAM_FILTER], formatDay)}
            rows={days.toReversed()}
          />
        )}
        <Table label="Values" csv="metrics" columns={columnsOf(GRAPHS, formatTime)} rows={points.toReversed()} />
      </details>
    </>
  );
}

interface ChartProps {
  graph: Graph;
  points: MetricPoint[];
  ticks: string[];
  formatStep?: (time: string) => string;
  /** Index of the point under the pointer in any chart, or -1. */
  cursor: number;
  setCursor: (index: number) => void;
}

function Chart({ graph, points, ticks, cursor, setCursor, formatStep = formatTime }: ChartProps) {
  const { title, series, format, isCounter } = graph;
  const known = (metric: Metric) => points.flatMap((point) => point[metric] ?? []);
  const all = series.flatMap(([metric]) => known(metric));
  const peak = Math.max(0, ...all);
  const max = axisMax(peak);
  const pointed = points[cursor];
  const summary = (values: number[]) =>
    isCounter && values.length > 0 ? values.reduce((sum, value) => sum + value) : values.at(-1);
  const follow = ({ clientX, currentTarget }: { clientX: number; currentTarget: Element }) => {
    const { left, width } = currentTarget.getBoundingClientRect();
    setCursor(Math.round(((clientX - left) / width) * (points.length - 1)));
  };
  if (all.length === 0)
    return (
      <Card title={title}>
        <p class="placeholder">Nothing was recorded in this period.</p>
      </Card>
    );
  return (
    <Card
      title={title}
      actions={<small class="muted">{pointed ? formatStep(pointed.time) : isCounter ? "total" : "latest"}</small>}
    >
      <ul class="legend">
        {series.map(([metric, label], index) => (
          <li key={metric}>
            <span class={`swatch series-${index}`} /> {label}{" "}
            <strong>{textOf(graph, pointed ? pointed[metric] : summary(known(metric)))}</strong>
          </li>
        ))}
      </ul>
      <div
        class="chart"
        role="img"
        aria-label={`${title}, with a peak of ${format(peak)}. The table below has all values.`}
      >
        <div class="y-axis">
          {[max, max / 2, 0].map((value) => (
            <span key={value}>{format(value)}</span>
          ))}
        </div>
        <svg
          viewBox="0 0 100 100"
          preserveAspectRatio="none"
          aria-hidden="true"
          onPointerMove={follow}
          onPointerLeave={() => setCursor(-1)}
        >
          <path class="grid" d="M0,0H100M0,50H100M0,100H100" />
          {series.map(([metric], index) => {
            const { line, dots } = pathsOf(
              points.map((point) => point[metric]),
              max,
            );
            return (
              <g key={metric} class={`series-${index}`}>
                <path d={line} />
                <path class="dots" d={dots} />
              </g>
            );
          })}
          {pointed && <path d={`M${xOf(cursor, points.length)},0V100`} />}
        </svg>
        <div class="x-axis">
          {ticks.map((tick, index) => (
            <span key={index}>{tick}</span>
          ))}
        </div>
      </div>
    </Card>
  );
}

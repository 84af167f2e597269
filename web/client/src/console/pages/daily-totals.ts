/** Counters of the metric history, added up by day. */

/** One point for each day of the browser's time zone, with the time of its first step. A day of gaps stays a gap. */
export function dailyTotals<Metric extends string, Point extends { time: string } & Record<Metric, number | null>>(
  points: Point[],
  metrics: Metric[],
): Point[] {
  const days = new Map<string, Point>();
  for (const point of points) {
    const date = new Date(point.time).toDateString();
    const day = days.get(date);
    const known = metrics.filter((metric) => typeof point[metric] === "number");
    const sums = known.map((metric) => [metric, (day?.[metric] ?? 0) + (point[metric] ?? 0)]);
    days.set(date, { ...(day ?? point), ...Object.fromEntries(sums) });
  }
  return [...days.values()];
}

/** Scales and paths of graphs, in a box of 100 by 100. */

/** Round upper end of an axis, whose half is a whole number. */
export function axisMax(largest: number): number {
  const magnitude = 10 ** Math.floor(Math.log10(Math.max(largest, 1)));
  return Math.max(1, Math.ceil(largest / magnitude / 2)) * 2 * magnitude;
}

export const xOf = (index: number, count: number) => (100 * index) / Math.max(1, count - 1);

/** SVG paths for a series: a line that breaks at each gap, and dots for the values between two gaps. */
export function pathsOf(values: (number | null | undefined)[], max: number): { line: string; dots: string } {
  const isKnown = (index: number) => typeof values[index] === "number";
  const paths = { line: "", dots: "" };
  for (const [index, value] of values.entries()) {
    if (typeof value !== "number") continue;
    const point = [xOf(index, values.length), 100 - (100 * value) / max].map((each) => Number(each.toFixed(2))).join();
    if (isKnown(index - 1)) paths.line += `L${point}`;
    else if (isKnown(index + 1)) paths.line += `M${point}`;
    else paths.dots += `M${point}h0.01`;
  }
  return paths;
}

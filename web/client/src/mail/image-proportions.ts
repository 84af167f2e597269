/** Keeps the proportions of images that the frame narrows, although their inline style fixes their height. */

const UNIT_PX: Record<string, number> = { px: 1, in: 96, pt: 96 / 72, cm: 96 / 2.54, mm: 96 / 25.4 };

/** Zero unless the length is absolute. */
export function pixels(length: string): number {
  const [, number, unit = "px"] = /^([\d.]+)([a-z]+)?$/.exec(length) ?? [];
  return Number(number) * (UNIT_PX[unit] ?? 0) || 0;
}

export function keepProportions(body: HTMLElement): void {
  for (const image of body.querySelectorAll("img")) {
    const { style } = image;
    const width = style.width || image.getAttribute("width") || "auto";
    if (pixels(width) && pixels(style.height)) {
      // The sender's ratio, not the file's: spacers and rules are stretched on purpose.
      style.aspectRatio = `${pixels(width)} / ${pixels(style.height)}`;
      style.height = "auto";
    } else if (style.height && width === "auto") style.objectFit ||= "contain";
  }
}

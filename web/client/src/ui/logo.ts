/** Shrinks a picture until it fits into a signature. */

/** The server stores 64 KiB for all identities of an account together. */
const DATA_CHARS_MAX = 28_000;

const WIDTH_PX_MAX = 240;
const HEIGHT_PX_MAX = 96;

/** Pixels for each CSS pixel, the sharpest first. */
const DENSITIES = [2, 1.5, 1];

/** Attributes of the `<img>`. Rejects if the browser cannot decode the file. */
export async function logoOf(file: File): Promise<{ src: string; width: string; alt: string }> {
  const picture = await createImageBitmap(file);
  const fit = Math.min(1, WIDTH_PX_MAX / picture.width, HEIGHT_PX_MAX / picture.height);
  const draw = (density: number, type: "image/png" | "image/jpeg") => {
    const scale = Math.min(1, fit * density);
    const [width, height] = [Math.ceil(picture.width * scale), Math.ceil(picture.height * scale)];
    const canvas = Object.assign(document.createElement("canvas"), { width, height });
    const context = canvas.getContext("2d");
    if (context) {
      context.imageSmoothingQuality = "high";
      context.fillStyle = "#fff";
      // JPEG has no transparency.
      if (type === "image/jpeg") context.fillRect(0, 0, width, height);
      context.drawImage(picture, 0, 0, width, height);
    }
    return canvas.toDataURL(type, 0.8);
  };
  const versions = (["image/png", "image/jpeg"] as const).flatMap((type) => DENSITIES.map((each) => draw(each, type)));
  const src = versions.find(({ length }) => length <= DATA_CHARS_MAX) ?? versions.at(-1) ?? "";
  return { src, width: String(Math.ceil(picture.width * fit)), alt: "" };
}

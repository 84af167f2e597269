/** Finds the content of pasted pictures whose HTML names only a local file or a blob. */
import { dataUrl } from "../mail/embedded-images.ts";
import { decodeCid } from "../mail/sanitized-html.ts";
import { isDownloadUrl } from "../ui/download.ts";
import { byteOf, rasterUrl } from "./pictures.ts";

/** A control word, a control symbol, a brace, or text. */
const RTF_TOKEN = /\\([a-z]+)(-?\d*) ?|\\.|([{}])|([^\\{}]+)/gis;

/** Groups whose pictures are not in the HTML: copies for old readers, bullets, headers and footers. */
const RTF_SKIPPED = /^(nonshppict|shprslt|listpicture|listtext|(header|footer)[lrf]?)$/;

export class ClipboardPictures {
  /** Pictures that are still being read, as `data:` URLs, by the `data-missing` of their placeholders. */
  readonly pending = new Map<string, Promise<string | undefined>>();
  private readonly rtf: string;
  private readonly files: File[];

  /** `data` is readable only during its event. */
  constructor(data: DataTransfer) {
    this.rtf = data.getData("text/rtf");
    this.files = [...data.files];
  }

  /** In doubt a picture stays missing: a wrong one might go unnoticed. */
  fill(body: HTMLElement): void {
    const images = [...body.querySelectorAll("img")];
    if (images.length === 0) return;
    const inRtf = rtfPictures(this.rtf);
    // Beside text, an unnamed file is a rendering of the whole selection.
    const isAlone = images.length === 1 && !body.textContent?.trim();
    for (const [index, image] of images.entries()) {
      const source = image.getAttribute("src") ?? "";
      if (/^data:/i.test(source)) continue;
      const data = inRtf.length === images.length && rasterUrl(`data:;base64,${inRtf[index]}`);
      const fileName = /^(https?:)?\/\//i.test(source) ? null : decodeCid(source).split(/[/\\]/).at(-1);
      // Browsers call every unnamed picture image.png.
      const file = this.files.find(({ name }) => isAlone || (name === fileName && name !== "image.png"));
      if (data) image.setAttribute("src", data);
      else if (file) this.fillLater(image, dataUrl(file, file.type));
      else if (source.startsWith(`blob:${location.origin}/`) && !isDownloadUrl(source))
        this.fillLater(image, readBlob(source));
    }
  }

  private fillLater(image: HTMLElement, reading: Promise<string>): void {
    image.removeAttribute("src");
    image.dataset.missing = crypto.randomUUID();
    this.pending.set(
      image.dataset.missing,
      reading.then(rasterUrl, () => undefined),
    );
  }
}

/** Adds an `<img>` for each picture if Word has written them only as VML, which may be inside comments. */
export function withVmlPictures(html: string): string {
  if (/<img\b/i.test(html)) return html;
  return html.replace(/<!--.*?(?:-->|$)|<v:imagedata\b[^<>]*>/gs, (markup) => {
    const sources = [...markup.matchAll(/<v:imagedata\s+(src="[^"<>]*")/g)];
    return markup + sources.map(([, source]) => `<img ${source}>`).join("");
  });
}

/** The content of each `\pict` group, in base64. */
function rtfPictures(rtf: string): string[] {
  const pictures: string[][] = [];
  const groups: { isSkipped?: boolean; digits?: string[] }[] = [];
  for (const [, word = "", parameter, brace, text] of rtf.matchAll(RTF_TOKEN)) {
    const group = groups.at(-1) ?? {};
    if (brace === "{") groups.push({ isSkipped: group.isSkipped });
    else if (brace) groups.pop();
    else if (text) group.digits?.push(text.replace(/[^\da-f]/gi, ""));
    else if (RTF_SKIPPED.test(word)) group.isSkipped = true;
    // The data includes what the author has cut off, so the picture stays missing.
    else if (word.startsWith("piccrop") && Number(parameter) > 0) group.digits = undefined;
    else if (word === "pict" && !group.isSkipped) {
      group.digits = [];
      pictures.push(group.digits);
    }
  }
  return pictures.map((digits) => btoa(digits.join("").replace(/../g, byteOf)));
}

/** Safari pastes pictures as blobs. The page's policy lets it draw them, but not fetch them. */
async function readBlob(url: string): Promise<string> {
  const image = Object.assign(new Image(), { src: url });
  await image.decode();
  const canvas = Object.assign(document.createElement("canvas"), { width: image.width, height: image.height });
  canvas.getContext("2d")?.drawImage(image, 0, 0);
  return canvas.toDataURL();
}

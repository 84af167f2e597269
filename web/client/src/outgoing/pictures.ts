/**
 * Puts every picture into one of three states:
 * - `data-cid`, with its content in `src`: sent as an inline part, because many clients block `data:` URLs;
 * - `data-remote-src`: sent as a link, and never loaded here;
 * - `data-missing`: not sent. The editor says so.
 */
import { isLogo, newCid, newLogoCid, type Picture } from "../mail/drafts.ts";
import { decodeCid, PLACED_CHARS_MAX } from "../mail/sanitized-html.ts";
import type { HtmlSource } from "./normalize.ts";

/** Raster formats by their first bytes. Programs mislabel them, or write `image/*`. */
const FORMATS = Object.entries({
  png: /^\x89PNG/,
  jpeg: /^\xff\xd8/,
  gif: /^GIF8/,
  webp: /^RIFF.{4}WEBP/s,
  avif: /^.{4}ftypavi/s,
  bmp: /^BM/,
});

const BASE64_URL = /^data:[\w/+.-]+;base64,/;

export function normalizePictures(body: HTMLElement, { embedded, clipboard }: HtmlSource): void {
  clipboard?.fill(body);
  const cids = new Map<string, string>();
  let placedChars = 0;
  for (const image of body.querySelectorAll("img")) {
    const { dataset } = image;
    const source = (image.getAttribute("src") ?? dataset.remoteSrc ?? "").trim().replace(/^\/\//, "https://");
    // A Content-ID from elsewhere may name another picture here.
    let cid = embedded || clipboard ? undefined : dataset.cid;
    for (const name of ["src", "srcset", "data-cid", "data-remote-src"]) image.removeAttribute(name);
    let data: string | undefined;
    if (/^cid:/i.test(source)) {
      cid = decodeCid(source.slice(4));
      data = embedded?.get(cid);
      placedChars += data?.length ?? 0;
      if (placedChars > PLACED_CHARS_MAX) data = undefined;
    } else data = cid && BASE64_URL.test(source) ? source : rasterUrl(source);
    if (data) {
      cid ||= cids.get(data) ?? (image.closest("[data-signature]") ? newLogoCid() : newCid());
      cids.set(data, cid);
      setPicture(image, data, cid);
    } else if (/^https?:/i.test(source)) dataset.remoteSrc = source;
    // The reading pane does not show it either.
    else if (embedded && !/^data:image/i.test(source)) image.remove();
    else {
      dataset.missing ??= "";
      image.alt ||= "";
    }
  }
}

export function setPicture(image: HTMLElement, data: string, cid = newCid()): void {
  image.setAttribute("src", data);
  image.dataset.cid = cid;
  delete image.dataset.missing;
}

/** The inline parts of normalized content, each once. */
export function picturesOf(root: ParentNode): Picture[] {
  const pictures = new Map<string, Picture>();
  for (const image of root.querySelectorAll("img")) {
    const [{ cid }, data] = [image.dataset, image.getAttribute("src") ?? ""];
    if (!cid || !BASE64_URL.test(data)) continue;
    const extension = data.slice(data.indexOf("/") + 1, data.indexOf(";"));
    // Alternative text may be a whole description.
    const name = /^.{1,200}\.\w{3,4}$/.test(image.alt) ? image.alt : `image.${extension}`;
    pictures.set(cid, { cid, data, name: isLogo(cid) ? `logo.${extension}` : name });
  }
  return [...pictures.values()];
}

/** A `data:` URL (RFC 2397) in base64 and with its true type; undefined unless it holds a raster image. */
export function rasterUrl(url: string): string | undefined {
  const [head] = /^data:[^,]*,/i.exec(url) ?? [];
  if (!head) return undefined;
  try {
    const content = url.slice(head.length).replace(/%([\da-f]{2})/gi, (_, hex) => byteOf(hex));
    const bytes = /;base64,$/i.test(head) ? atob(content) : content;
    const [format] = FORMATS.find(([, start]) => start.test(bytes)) ?? [];
    return format && `data:image/${format};base64,${btoa(bytes)}`;
  } catch {
    return undefined;
  }
}

export function byteOf(hex: string): string {
  return String.fromCharCode(Number.parseInt(hex, 16));
}

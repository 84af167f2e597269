/**
 * Sanitizes a message's HTML.
 *
 * This is one of two layers of defence. The other is the Content Security Policy of the displaying document, which
 * blocks all scripts and loads. Each is meant to be sufficient alone.
 */
import DOMPurify from "dompurify";
import { normalizeEscapes } from "./style-escapes.ts";

export interface SanitizedHtml {
  /** `<body>` of the message, its style sheets first. */
  body: HTMLElement;
  /** Placeholders for remote images, by URL, in document order. They stay empty until the image is loaded. */
  remoteImages: RemoteImages;
  /** The message sets its own colours, so it needs the white background that it was designed for. */
  hasOwnColours: boolean;
}

export const FORBIDDEN_TAGS = [
  "form",
  "input",
  "button",
  "select",
  "textarea",
  "option",
  "dialog",
  "audio",
  "video",
  "source",
];
const REMOTE = /^\s*(https?:)?\/\//i;
/** CSS functions that take a URL. Only `url()` takes exactly one, which may be `data:`. */
const ADDRESS_IN_STYLE = /(?:url\((?![ \t\n]*['"]?data:)|image\(|image-set\(|src\()([^)]*)\)?/gi;

/** Lengths relative to the viewport's height. The frame is as high as its content, so they get a fixed one. */
const VIEWPORT_LENGTH = /(?<=[\s:(,])(-?[\d.]{1,8})[sld]?v(?:h|b|min|max)\b/gi;
const VIEWPORT_HEIGHT_PX = 600;

/** Limit on image data inserted into one message, whose elements may all reference the same large image. */
export const PLACED_CHARS_MAX = 60_000_000;
const COLOURS = /(^|[\s;{"])(background|background-color|color)\s*:|bgcolor=/i;

/** Allowed link targets. A URL without a scheme would resolve to this site. */
const LINK = /^(https?:|mailto:|tel:|#)/i;

/** The message's embedded images as `data:` URLs, by `cid:`. */
export type EmbeddedImages = Map<string, string>;

function prepareLink(link: Element): void {
  const address = (link.getAttribute("href") ?? "").trim().replace(/^\/\//, "https://");
  if (!LINK.test(address)) link.removeAttribute("href");
  else if (!address.startsWith("#")) {
    link.setAttribute("href", address);
    link.setAttribute("target", "_blank");
    link.setAttribute("rel", "noopener noreferrer");
    // Show the real target, because the link text may be misleading.
    link.setAttribute("title", address);
  }
}

/** Fills a placeholder with an image, given as a `data:` URL. */
type ImagePlace = (data: string) => void;

export type RemoteImages = Map<string, ImagePlace[]>;

/** Registers a placeholder for the image at this URL. Returns false if the URL is not remote. */
function wantImage(remote: RemoteImages, written: string, place: ImagePlace): boolean {
  if (!REMOTE.test(written)) return false;
  const address = written.trim().replace(/^\/\//, "https://");
  const places = remote.get(address) ?? [];
  places.push(place);
  remote.set(address, places);
  return true;
}

export function decodeCid(text: string): string {
  try {
    return decodeURIComponent(text);
  } catch {
    return text;
  }
}

function prepareImages(body: HTMLElement, embedded: EmbeddedImages, remote: RemoteImages): void {
  let placedChars = 0;
  for (const image of body.querySelectorAll("img")) {
    const source = (image.getAttribute("src") ?? "").trim();
    const place = (data = "") => {
      placedChars += data.length;
      if (data && placedChars <= PLACED_CHARS_MAX) image.setAttribute("src", data);
    };
    for (const name of ["srcset", "src", "data-cid", "data-remote-src"]) image.removeAttribute(name);
    // The editor restores `src` from `data-remote-src` when text is copied from the message.
    if (source.toLowerCase().startsWith("cid:")) {
      image.dataset.cid = decodeCid(source.slice(4));
      place(embedded.get(image.dataset.cid));
    } else if (source.toLowerCase().startsWith("data:image/")) place(source);
    else if (wantImage(remote, source, place)) image.dataset.remoteSrc = source;
  }
}

export function withFixedViewport(style: string): string {
  return style.replace(VIEWPORT_LENGTH, (_, share) => `${(share * VIEWPORT_HEIGHT_PX) / 100}px`);
}

/** Strips URLs from styles and backgrounds. */
function prepareStyles(body: HTMLElement, remote: RemoteImages): void {
  // An image in a style becomes a custom property on the body, so its data is stored once however often it is used.
  const properties = new Map<string, string>();
  const propertyFor = (_: string, quoted: string) => {
    const address = quoted.replace(/^[\s'"]+/, "").split(/['"]/, 1)[0] ?? "";
    const name = properties.get(address) ?? `--remote-image-${properties.size}`;
    const place = (data: string) => body.style.setProperty(name, `url("${data}")`);
    if (!properties.has(address) && !wantImage(remote, address, place)) return "none";
    properties.set(address, name);
    return `var(${name}, none)`;
  };
  // Fonts are not treated as images.
  const withoutAddresses = (style: string) =>
    normalizeEscapes(style)
      .replace(/@import[^;]*;?|@font-face[^}]*\}?/gi, " ")
      .replace(ADDRESS_IN_STYLE, propertyFor);
  const prepare = (style: string) => withFixedViewport(withoutAddresses(style));
  for (const sheet of body.querySelectorAll("style")) sheet.textContent = prepare(sheet.textContent ?? "");
  for (const part of [body, ...body.querySelectorAll<HTMLElement>("[style], [background]")]) {
    const [style, background] = [part.getAttribute("style"), part.getAttribute("background")];
    if (style) part.setAttribute("style", prepare(style));
    if (background) part.style.backgroundImage ||= propertyFor("", background);
    part.removeAttribute("background");
  }
}

/**
 * DOMPurify drops an element that has both a comment and text like `<ann@example.org>`, and a style sheet inside
 * `<!-- -->`. The hook removes comments first, so that the check (`SAFE_FOR_XML`) still applies to what remains.
 */
export function createPurifier(view: Window & typeof globalThis = window) {
  const purifier = DOMPurify(view);
  purifier.addHook("uponSanitizeElement", (node, { tagName }) => {
    for (const child of Array.from(node.childNodes)) {
      if (child.nodeType === Node.COMMENT_NODE) child.remove();
      else if (tagName === "style" && child.nodeType === Node.TEXT_NODE) {
        child.nodeValue = (child as Text).data.replace(/<!--|-->/g, " ");
      }
    }
  });
  return purifier;
}

/** The `<body>` without active content, its style sheets first. It may still name remote resources. */
export function purifiedBody(purifier: ReturnType<typeof createPurifier>, html: string): HTMLElement {
  const page = purifier.sanitize(html, {
    USE_PROFILES: { html: true },
    FORBID_TAGS: FORBIDDEN_TAGS,
    FORBID_ATTR: ["autofocus", "tabindex", "accesskey", "contenteditable"],
    ADD_TAGS: ["style"],
    WHOLE_DOCUMENT: true,
    RETURN_DOM: true,
  });
  const body = page?.querySelector("body") ?? document.implementation.createHTMLDocument().body;
  body.prepend(...(page?.querySelectorAll("head style") ?? []));
  return body;
}

export interface SanitizeOptions {
  embedded?: EmbeddedImages;
  /** Window under whose Content Security Policy the HTML is parsed. */
  view?: Window & typeof globalThis;
}

export function sanitizeHtml(html: string, options: SanitizeOptions = {}): SanitizedHtml {
  const { embedded = new Map(), view = window } = options;
  const body = purifiedBody(createPurifier(view), html);
  // The message's `<html>` is not shown.
  const direction = body.parentElement?.style.direction || body.parentElement?.dir;
  if (direction) body.dir ||= direction;
  const remoteImages: RemoteImages = new Map();
  const hasOwnColours = COLOURS.test(body.outerHTML) || body.querySelector("font[color]") !== null;
  prepareImages(body, embedded, remoteImages);
  prepareStyles(body, remoteImages);
  for (const link of body.querySelectorAll("a[href], area[href]")) prepareLink(link);
  return { body, remoteImages, hasOwnColours };
}

/** True if the element's own attributes hide it. */
export function isHidden(element: HTMLElement): boolean {
  const { display, opacity, maxHeight, overflowY, visibility } = element.style;
  const isClipped = Number.parseFloat(maxHeight) === 0 && overflowY === "hidden";
  const isInvisible = visibility === "hidden" && !element.querySelector("[style*=visible]");
  return element.hasAttribute("hidden") || display === "none" || opacity === "0" || isClipped || isInvisible;
}

/** Style sheets apply only while the element is in a frame. */
function isShown(element: HTMLElement | null): boolean {
  if (!element) return true;
  return !isHidden(element) && getComputedStyle(element).display !== "none" && isShown(element.parentElement);
}

/** Content-IDs of the images that a sanitized body shows. */
export function shownCids(body: HTMLElement): string[] {
  const images = [...body.querySelectorAll<HTMLElement>("img[src][data-cid]")];
  return images.filter(isShown).map((image) => image.dataset.cid ?? "");
}

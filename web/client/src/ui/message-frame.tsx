/** Displays a message's HTML in an iframe whose Content Security Policy blocks all scripts and loads. */
import { useLayoutEffect, useRef } from "preact/hooks";
import type { Email } from "../jmap/types.ts";
import { keepProportions } from "../mail/image-proportions.ts";
import { hasNeutralColours } from "../mail/neutral-colours.ts";
import { foldQuotes } from "../mail/quote-folding.ts";
import { type EmbeddedImages, type SanitizedHtml, sanitizeHtml } from "../mail/sanitized-html.ts";
import { markMatches } from "../search/mark-matches.ts";
import { useMatches } from "../search/matches.tsx";
import { t } from "../texts/index.ts";
import { useApp } from "./context.ts";
import { addFrame, documentOf } from "./empty-frames.ts";
import { requireLazyChunk } from "./lazy-loader.ts";

/** Smallest scale at which a message designed for a wide screen is still readable. */
const SCALE_MIN = 0.45;

function fitToWidth(body: HTMLElement): void {
  body.style.zoom = "1";
  const { clientWidth, scrollWidth } = body.ownerDocument.documentElement;
  // `scrollWidth` omits the margin next to overflowing content.
  const wanted = scrollWidth + Number.parseFloat(getComputedStyle(body).paddingInlineEnd || "0");
  if (scrollWidth > clientWidth + 4) body.style.zoom = String(Math.max(SCALE_MIN, clientWidth / wanted));
}

/** Text width that fits on A4 and on Letter with the browser's margins. */
const PRINT_WIDTH_PX = 680;

/** Overrides templates that fill the viewport: here the viewport's height follows the content. */
const CONTENT_HEIGHT = { height: "auto", "min-height": "0", "max-height": "none" };

/** Measures in a frame without height, so that the result cannot depend on the previous one. */
function fitToContent(frame: HTMLIFrameElement, place: HTMLElement, body: HTMLElement): void {
  const root = body.ownerDocument.documentElement;
  // Preserves the scroll position during the measurement.
  place.style.minHeight = `${frame.offsetHeight}px`;
  frame.style.height = "0";
  fitToWidth(body);
  // Extra space at the bottom keeps a scroll bar from flickering.
  frame.style.height = `${Math.ceil(Math.max(root.getBoundingClientRect().height, root.scrollHeight)) + 2}px`;
  place.style.minHeight = "";
}

/** Print layout happens after the last script has run, so the frame gets a fixed width in advance. */
function listenForPrint(frame: HTMLIFrameElement, body: HTMLElement, measure: () => void, signal: AbortSignal): void {
  let folds: HTMLDetailsElement[] = [];
  const prepare = (isPrinting: boolean) => {
    if (isPrinting) folds = [...body.querySelectorAll<HTMLDetailsElement>("details:not([open])")];
    for (const fold of folds) fold.open = isPrinting;
    frame.style.width = isPrinting ? `${PRINT_WIDTH_PX}px` : "";
    body.ownerDocument.documentElement.dataset.theme = isPrinting ? "light" : document.documentElement.dataset.theme;
    measure();
  };
  addEventListener("beforeprint", () => prepare(true), { signal });
  addEventListener("afterprint", () => prepare(false), { signal });
}

interface MessageFrameProps {
  email: Email;
  html: string;
  images: EmbeddedImages;
  mayFold: boolean;
  onSanitized: (result: SanitizedHtml) => void;
}

export function MessageFrame({ email, html, images, mayFold, onSanitized }: MessageFrameProps) {
  const app = useApp();
  const matches = useMatches();
  const place = useRef<HTMLDivElement>(null);
  const placed = useRef<HTMLIFrameElement | null>(null);

  function fill(frame: HTMLIFrameElement, signal: AbortSignal) {
    const page = documentOf(frame);
    if (!page) return;
    const view = page.defaultView as (Window & typeof globalThis) | null;
    const result = sanitizeHtml(html, { embedded: images, view: view ?? window });
    if (mayFold) foldQuotes(result.body, t("showQuote"));
    const body = page.adoptNode(result.body);
    keepProportions(body);
    body.dir ||= "auto";
    page.documentElement.className = result.hasOwnColours ? "paper" : "plain";
    page.documentElement.dataset.theme = document.documentElement.dataset.theme;
    page.body.replaceWith(body);
    if (result.hasOwnColours && result.remoteImages.size === 0 && hasNeutralColours(body)) {
      page.documentElement.className = "plain neutral";
    }
    for (const [name, value] of Object.entries(CONTENT_HEIGHT)) {
      for (const element of [page.documentElement, body]) element.style.setProperty(name, value, "important");
    }
    markMatches(body, matches);
    const measure = () => place.current && fitToContent(frame, place.current, body);
    listenForPrint(frame, body, measure, signal);
    measure();
    const observer = new ResizeObserver(measure);
    observer.observe(body);
    signal.addEventListener("abort", () => observer.disconnect());
    page.addEventListener("load", measure, { capture: true, signal });
    // Reading counts as input, for the idle timeout.
    for (const type of ["pointerdown", "wheel"])
      page.addEventListener(type, () => dispatchEvent(new Event("input")), { passive: true, signal });
    page.addEventListener("toggle", measure, { capture: true, signal });
    page.addEventListener("keydown", (event) => document.body.dispatchEvent(new KeyboardEvent("keydown", event)), {
      signal,
    });
    page.addEventListener(
      "click",
      (event) => {
        const link = (event.target as Element).closest("a[href^='mailto:']");
        if (!link) return;
        event.preventDefault();
        void requireLazyChunk().then(({ writeTo }) => writeTo(app, link.getAttribute("href") ?? ""));
      },
      { signal },
    );
    onSanitized(result);
  }

  // The document is refilled when the message, its images or its search matches change.
  useLayoutEffect(() => {
    if (!place.current) return;
    placed.current ??= addFrame(place.current);
    const frame = placed.current;
    const filled = new AbortController();
    frame.title = email.subject ?? t("noSubject");
    frame.onload = () => fill(frame, filled.signal);
    fill(frame, filled.signal);
    return () => filled.abort();
  }, [html, images, matches]);

  return <div ref={place} />;
}

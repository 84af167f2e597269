/** HTML of a message in a document of its own, whose policy lets nothing run and nothing load. */
import { useLayoutEffect, useRef } from "preact/hooks";
import type { Email } from "../jmap/types.ts";
import { type EmbeddedImages, foldQuotes, type SanitizedHtml, sanitizeHtml } from "../mail/sanitized-html.ts";
import { t } from "../texts/index.ts";
import { useApp } from "./context.ts";
import { addFrame, documentOf } from "./empty-frames.ts";
import { needLateParts } from "./late.ts";

/** Below this share of its size nobody can read a page that was made for a wide screen. */
const SCALE_MIN = 0.45;

function fitToWidth(body: HTMLElement): void {
  body.style.zoom = "1";
  const { clientWidth, scrollWidth } = body.ownerDocument.documentElement;
  // What sticks out is measured without the margin beside it.
  const wanted = scrollWidth + Number.parseFloat(getComputedStyle(body).paddingInlineEnd || "0");
  if (scrollWidth > clientWidth + 4) body.style.zoom = String(Math.max(SCALE_MIN, clientWidth / wanted));
}

interface MessageFrameProps {
  email: Email;
  html: string;
  images: EmbeddedImages;
  onSanitized: (result: SanitizedHtml) => void;
}

export function MessageFrame({ email, html, images, onSanitized }: MessageFrameProps) {
  const app = useApp();
  const place = useRef<HTMLDivElement>(null);
  const placed = useRef<HTMLIFrameElement | null>(null);

  function fill(frame: HTMLIFrameElement, signal: AbortSignal) {
    const page = documentOf(frame);
    if (!page) return;
    const view = page.defaultView as (Window & typeof globalThis) | null;
    const result = sanitizeHtml(html, { embedded: images, view: view ?? window });
    foldQuotes(result.body, t("showQuote"));
    const body = page.adoptNode(result.body);
    body.dir ||= "auto";
    page.documentElement.className = result.hasOwnColours ? "paper" : "plain";
    page.documentElement.dataset.theme = document.documentElement.dataset.theme;
    page.body.replaceWith(body);
    const measure = () => {
      fitToWidth(body);
      // A margin below, as a scroll bar would otherwise come and go.
      frame.style.height = `${Math.ceil(page.documentElement.getBoundingClientRect().height) + 2}px`;
    };
    measure();
    const observer = new ResizeObserver(measure);
    observer.observe(body);
    signal.addEventListener("abort", () => observer.disconnect());
    page.addEventListener("load", measure, { capture: true, signal });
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
        void needLateParts().then(({ writeTo }) => writeTo(app, link.getAttribute("href") ?? ""));
      },
      { signal },
    );
    onSanitized(result);
  }

  // The document is filled anew when images or the message change.
  useLayoutEffect(() => {
    if (!place.current) return;
    placed.current ??= addFrame(place.current);
    const frame = placed.current;
    const filled = new AbortController();
    frame.title = email.subject ?? t("noSubject");
    frame.onload = () => fill(frame, filled.signal);
    fill(frame, filled.signal);
    return () => filled.abort();
  }, [html, images]);

  return <div ref={place} />;
}

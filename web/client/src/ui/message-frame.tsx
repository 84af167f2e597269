/** HTML of a message in a document of its own, whose policy lets nothing run and nothing load. */
import { useEffect, useRef } from "preact/hooks";
import messageFrame from "../frames/message.html";
import type { Email } from "../jmap/types.ts";
import { type EmbeddedImages, foldQuotes, type SanitizedHtml, sanitizeHtml } from "../mail/sanitized-html.ts";
import { t } from "../texts/index.ts";
import { useApp } from "./context.ts";
import { needLateParts } from "./late.ts";

/** Below this share of its size nobody can read a page that was made for a wide screen. */
const SCALE_MIN = 0.45;

/** Never `allow-scripts`. Same origin, so that this page can fill the document and measure it; it can do nothing itself. */
const SANDBOX = "allow-same-origin allow-popups allow-popups-to-escape-sandbox";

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
  const frame = useRef<HTMLIFrameElement>(null);

  function fill() {
    const page = frame.current?.contentDocument;
    if (!page?.body || page.URL === "about:blank") return;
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
      if (frame.current)
        frame.current.style.height = `${Math.ceil(page.documentElement.getBoundingClientRect().height) + 2}px`;
    };
    measure();
    new ResizeObserver(measure).observe(body);
    page.addEventListener("load", measure, true);
    page.addEventListener("toggle", measure, true);
    page.addEventListener("keydown", (event) => document.body.dispatchEvent(new KeyboardEvent("keydown", event)));
    page.addEventListener("click", (event) => {
      const link = (event.target as Element).closest("a[href^='mailto:']");
      if (!link) return;
      event.preventDefault();
      void needLateParts().then(({ writeTo }) => writeTo(app, link.getAttribute("href") ?? ""));
    });
    onSanitized(result);
  }

  useEffect(() => {
    // A document that is already there is filled anew when images or the message change.
    if (frame.current?.contentDocument?.readyState === "complete") fill();
  }, [html, images]);

  return (
    <iframe
      ref={frame}
      class="message-frame"
      src={messageFrame}
      sandbox={SANDBOX}
      referrerpolicy="no-referrer"
      title={email.subject ?? t("noSubject")}
      onLoad={fill}
    />
  );
}

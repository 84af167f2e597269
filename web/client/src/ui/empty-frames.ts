/**
 * Empty iframes for displaying messages. Loading one takes longer than the rest of rendering a message, so a spare is
 * preloaded if the browser can move an iframe without reloading it.
 */
import messageFrame from "../frames/message.html";

/**
 * Never add `allow-scripts`. Same origin lets this page fill and measure the document, which cannot run code itself.
 */
const SANDBOX = "allow-same-origin allow-popups allow-popups-to-escape-sandbox";

/** Long enough for the current message to be rendered first. */
const SPARE_DELAY_MS = 100;

const RETRY_DELAY_MS_MIN = 1_000;
const RETRY_DELAY_MS_MAX = 30_000;

type MovingElement = HTMLElement & { moveBefore?(node: Node, before: Node | null): void };

let spare: HTMLIFrameElement | null = null;
let hidingPlace: ShadowRoot | undefined;

/** The frame's document; null while it is not loaded. */
export function documentOf(frame: HTMLIFrameElement): Document | null {
  const page = frame.contentDocument;
  const isLoaded = page?.readyState === "complete" && page.querySelector("meta[http-equiv=Content-Security-Policy]");
  return isLoaded ? page : null;
}

function createFrame(): HTMLIFrameElement {
  const frame = document.createElement("iframe");
  frame.setAttribute("sandbox", SANDBOX);
  frame.className = "message-frame";
  frame.referrerPolicy = "no-referrer";
  frame.src = messageFrame;
  // The front end may fail or hang during the load, and not every browser reports that.
  const checkAfter = (delay: number) =>
    setTimeout(() => {
      if (!frame.isConnected || documentOf(frame)) return;
      frame.src = messageFrame;
      checkAfter(Math.min(delay * 2, RETRY_DELAY_MS_MAX));
    }, delay);
  checkAfter(RETRY_DELAY_MS_MIN);
  return frame;
}

export function prepareFrame(): void {
  if (spare || !("moveBefore" in Element.prototype)) return;
  if (!hidingPlace) {
    const host = document.documentElement.appendChild(document.createElement("div"));
    host.hidden = true;
    hidingPlace = host.attachShadow({ mode: "closed" });
  }
  spare = hidingPlace.appendChild(createFrame());
}

/** Adds an unused frame to `place`. */
export function addFrame(place: MovingElement): HTMLIFrameElement {
  const frame = spare ?? createFrame();
  if (spare && place.moveBefore) place.moveBefore(frame, null);
  else place.append(frame);
  spare = null;
  setTimeout(prepareFrame, SPARE_DELAY_MS);
  return frame;
}

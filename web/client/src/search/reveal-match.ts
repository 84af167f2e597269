/** Scrolls a conversation to the message that a search has found, and to its first match. */
import type { Id } from "../jmap/types.ts";

/** Bodies, frames and pictures move the match as they load. It is kept in view for this long after it has appeared. */
const FOLLOW_MS = 5_000;

/** Space for the toolbar above a match, and for a few lines below it. */
const MARGIN_PX = 80;

const USER_EVENTS = ["wheel", "pointerdown", "keydown"];

/** Follows the match until the user takes over. Returns the function that stops it. */
export function revealMatch(pane: HTMLElement, emailId: Id): () => void {
  const stopped = new AbortController();
  const { signal } = stopped;
  const stop = () => stopped.abort();
  let timer: ReturnType<typeof setTimeout> | undefined;
  const reveal = () => {
    const message = pane.querySelector(`[data-folds="${CSS.escape(emailId)}"]`)?.closest("article");
    if (!message) return;
    // Events do not leave a frame.
    for (const page of [document, ...[...pane.querySelectorAll("iframe")].map((frame) => frame.contentDocument)]) {
      for (const type of USER_EVENTS) page?.addEventListener(type, stop, { signal, capture: true, passive: true });
    }
    const match = matchesIn(message).find(isVisible);
    if (match && !timer) timer = setTimeout(stop, FOLLOW_MS);
    scrollTo(pane, message, match ?? message);
  };
  const observer = new MutationObserver(reveal);
  // A frame's style changes whenever it is filled or measured.
  observer.observe(pane, { subtree: true, childList: true, attributeFilter: ["style"] });
  signal.addEventListener("abort", () => observer.disconnect());
  pane.addEventListener("load", reveal, { capture: true, signal });
  reveal();
  return stop;
}

function matchesIn(root: ParentNode | null): Element[] {
  const found = [...(root?.querySelectorAll("[data-match], iframe") ?? [])];
  return found.flatMap((element) =>
    element instanceof HTMLIFrameElement ? matchesIn(element.contentDocument) : element,
  );
}

/** Newsletters repeat their text in a hidden preheader. */
function isVisible(match: Element): boolean {
  for (let element: Element | null = match; element; element = element.parentElement) {
    const { opacity, visibility, overflowY } = getComputedStyle(element);
    const isFlat = (element === match || overflowY === "hidden") && element.getBoundingClientRect().height < 3;
    if (isFlat || opacity === "0" || visibility === "hidden") return false;
  }
  return true;
}

function scrollTo(pane: HTMLElement, message: Element, target: Element): void {
  const topOf = (element: Element) => {
    const frameTop = element.ownerDocument.defaultView?.frameElement?.getBoundingClientRect().top ?? 0;
    return frameTop + element.getBoundingClientRect().top - pane.getBoundingClientRect().top;
  };
  const isInView = () => topOf(target) >= MARGIN_PX - 1 && topOf(target) <= pane.clientHeight - MARGIN_PX;
  // If both fit, the sender stays in view too.
  if (!isInView()) pane.scrollTop += topOf(message) - MARGIN_PX;
  if (target !== message) target.scrollIntoView({ block: isInView() ? "nearest" : "center", inline: "nearest" });
}

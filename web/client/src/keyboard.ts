/** Keyboard shortcuts, matching Gmail's where it has them. */

import type { App } from "./app.ts";
import { settings } from "./mail/settings.ts";
import { isModified, shortcutKey } from "./shortcut-key.ts";
import type { Texts } from "./texts/en.ts";
import { startWriting, writeFrom } from "./ui/drafts.ts";

/** Timeout for the second key of a sequence such as `g i`. */
const PAIR_MS = 1_000;

interface Shortcut {
  keys: string;
  label: keyof Texts;
  run: (app: App) => void;
}

const PLACES: Record<string, string> = { i: "inbox", s: "search/is:starred", t: "sent", d: "drafts", a: "archive" };

function answer(app: App, kind: "reply" | "replyAll" | "forward"): void {
  if (app.route.peek().threadId) writeFrom(app, kind);
}

/** Buttons that fold and unfold the messages of the open conversation. */
function messageHeads(): HTMLElement[] {
  return [...document.querySelectorAll<HTMLElement>("[data-folds]")];
}

/** The message that shortcuts apply to: the focused one, or else the latest. */
function currentHead(heads: HTMLElement[]): number {
  const focused = heads.findIndex((head) => head.closest("article")?.contains(document.activeElement));
  return focused < 0 ? heads.length - 1 : focused;
}

function focusMessage(step: 1 | -1): void {
  const heads = messageHeads();
  const current = currentHead(heads);
  (heads[current + step] ?? heads[current])?.focus();
}

function open(app: App): void {
  const heads = messageHeads();
  if (app.route.peek().threadId) heads[currentHead(heads)]?.click();
  else app.openNeighbour(1);
}

export const SHORTCUTS: Shortcut[] = [
  { keys: "j", label: "key.next", run: (app) => app.openNeighbour(1) },
  { keys: "k", label: "key.previous", run: (app) => app.openNeighbour(-1) },
  { keys: "n", label: "key.later", run: () => focusMessage(1) },
  { keys: "p", label: "key.earlier", run: () => focusMessage(-1) },
  { keys: "o", label: "key.open", run: open },
  { keys: "u", label: "key.back", run: (app) => app.closeConversation() },
  { keys: "x", label: "select", run: (app) => app.selectOpen() },
  { keys: "* a", label: "key.selectAll", run: (app) => app.selectAll() },
  { keys: "* n", label: "clearSelection", run: (app) => app.selection.clear() },
  { keys: "e", label: "archiveAction", run: (app) => app.archive() },
  { keys: "#", label: "deleteAction", run: (app) => app.delete() },
  { keys: "!", label: "junkAction", run: (app) => app.junk() },
  { keys: "v", label: "moveTo", run: (app) => app.startMoving() },
  { keys: "s", label: "star", run: (app) => app.toggleStar() },
  { keys: "I", label: "markRead", run: (app) => app.markRead(true) },
  { keys: "U", label: "markUnread", run: (app) => app.markRead(false) },
  { keys: "z", label: "undo", run: (app) => app.undo() },
  { keys: "c", label: "compose", run: startWriting },
  { keys: "r", label: "reply", run: (app) => answer(app, "reply") },
  { keys: "a", label: "replyAll", run: (app) => answer(app, "replyAll") },
  { keys: "f", label: "forward", run: (app) => answer(app, "forward") },
  { keys: "/", label: "search", run: () => document.querySelector<HTMLInputElement>("input[type=search]")?.focus() },
  { keys: "?", label: "key.help", run: (app) => (app.isHelpOpen.value = !app.isHelpOpen.value) },
];

/** Keys that may auto-repeat. Any other held key would act on one message after another. */
const REPEATED = ["j", "k", "n", "p"];

/** Shortcuts that also work among the contacts and the deleted mail. The others would act on mail that is out of sight. */
const WITHOUT_MAIL = ["z", "c", "/", "?"];

const ALIASES: Record<string, string> = { Delete: "#", ArrowDown: "j", ArrowUp: "k", y: "e", "]": "e", Escape: "u" };

function isTyping(target: EventTarget | null): boolean {
  if (!(target instanceof HTMLElement)) return false;
  const isField = target.matches("input:not([type=checkbox]), textarea, select");
  // The key that deletes an image in the editor also detaches it from the DOM.
  return (
    isField || !target.isConnected || target.isContentEditable || target.closest(".composer, .menu, .fields") !== null
  );
}

/** Distance that an arrow key scrolls. */
const LINE_PX = 48;

/** Scrolls the open conversation wherever the focus is. Returns false if the key is not for that, or nothing overflows. */
function scrollConversation(event: KeyboardEvent): boolean {
  const pane = document.querySelector(".conversation");
  if (!pane || pane.scrollHeight <= pane.clientHeight + 1) return false;
  const page = (pane.clientHeight - 2 * LINE_PX) * (event.shiftKey ? -1 : 1);
  const distance = { ArrowDown: LINE_PX, ArrowUp: -LINE_PX, " ": page }[event.key];
  const isPress = event.key === " " && (event.target as Element).matches("button, summary, input");
  if (!distance || isPress) return false;
  // The browser itself scrolls for a key that a message's frame has passed on, and in a dialog.
  if (!event.isTrusted || document.querySelector("dialog[open]")) return true;
  event.preventDefault();
  pane.scrollBy(0, distance);
  return true;
}

export function listenForKeys(app: App, signal: AbortSignal): void {
  let before = { key: "", at: 0 };
  const follow = (event: KeyboardEvent) => {
    if (isModified(event) || isTyping(event.target)) return;
    if (document.querySelector(".form-dialog")) return;
    if (event.key === "Escape" && app.isHelpOpen.peek()) {
      app.isHelpOpen.value = false;
      return;
    }
    if (scrollConversation(event)) return;
    if (!settings.peek().hasShortcuts && event.key !== "Escape") return;
    const pressed = shortcutKey(event);
    const first = Date.now() < before.at + PAIR_MS ? before.key : "";
    before = { key: pressed, at: Date.now() };
    const place = first === "g" ? PLACES[pressed] : undefined;
    const key = ALIASES[pressed] ?? pressed;
    if (event.repeat && !REPEATED.includes(key)) return;
    if (["contacts", "deleted"].includes(app.route.peek().view) && !place && !WITHOUT_MAIL.includes(key)) return;
    const shortcut = SHORTCUTS.find((known) => known.keys === (first === "*" ? `* ${key}` : key));
    if (place?.startsWith("search/")) app.search(place.slice(7));
    else if (place) app.openMailbox(place);
    else if (shortcut) shortcut.run(app);
    else return;
    event.preventDefault();
  };
  document.addEventListener("keydown", follow, { signal });
  // A click is deliberate, unlike a stray word.
  document.addEventListener("pointerdown", () => app.commands.burst.end(), { signal, capture: true });
}

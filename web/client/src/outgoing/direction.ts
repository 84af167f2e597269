/** Gives every block an explicit `dir`, in the editor as in the sent message. Not every client supports `dir="auto"`. */
import { BLOCKS } from "./elements.ts";

const RIGHT_TO_LEFT = /^[\u0590-\u08ff\ufb1d-\ufdff\ufe70-\ufefc\u{10800}-\u{10fff}\u{1e800}-\u{1efff}]/u;

const SAMPLE_CHARS = 500;

/** Below one half, because Hebrew and Arabic borrow Latin words more often than the reverse. */
const RIGHT_TO_LEFT_SHARE_MIN = 0.4;

/** These follow their list or table, so that markers and columns stay in line. */
const DEPENDENT = ":is(ol, ul) *, td, th";

/** The direction that each block's text suggested at the previous edit. */
const guesses = new WeakMap<Element, string>();

/** Writes declared directions on each block, and guesses the others. */
export function resolveDirections(body: HTMLElement): void {
  const { documentElement: page } = body.ownerDocument;
  if (body.dir === "auto" && page.dir) body.dir = page.dir;
  for (const element of body.ownerDocument.querySelectorAll<HTMLElement>("[dir], [style*=direction]")) {
    const { direction } = element.style;
    if (direction === "ltr" || direction === "rtl") element.dir = direction;
    if (direction) element.style.direction = "";
    if (element.dir === "auto") element.dir = directionOf(/\p{L}/u.exec(element.textContent ?? "") ?? []);
    if (!element.dir) element.removeAttribute("dir");
  }
  const blocks = body.querySelectorAll<HTMLElement>(BLOCKS);
  for (const block of blocks) {
    // Google Docs and LibreOffice declare a list's direction only inside its items.
    const inner = block.matches(":is(ol, ul, li):not([dir])")
      ? block.querySelector<HTMLElement>(":scope > :is(li, p)[dir], :scope > li > p[dir]")
      : null;
    const declared = (inner ?? block.closest<HTMLElement>("[dir]"))?.dir;
    if (declared) block.dir = declared;
  }
  let guessed = "ltr";
  for (const block of blocks) {
    if (block.dir) continue;
    if (block.matches(DEPENDENT)) block.dir = inherited(block);
    else {
      // A guess would mirror a table's columns. A line without letters follows the previous guess.
      guessed = block.localName === "table" ? "ltr" : guess(block) || guessed;
      block.dir = guessed;
    }
  }
}

/** Follows an edit. A block keeps its direction until its text changes to another script. */
export function updateDirections(root: HTMLElement): void {
  for (const block of root.querySelectorAll<HTMLElement>(BLOCKS)) {
    if (block.matches(DEPENDENT) || block.localName === "table") {
      block.dir ||= inherited(block);
      continue;
    }
    const [before, now, { dir }] = [guesses.get(block), guess(block), block];
    const isList = block.matches("ol, ul");
    guesses.set(block, now);
    if (!dir) block.dir = isList || block.parentElement === root ? now || neighbouring(block) : inherited(block);
    else if (now && before !== undefined && now !== before) block.dir = now;
    if (!isList || block.dir === dir) continue;
    for (const item of block.querySelectorAll<HTMLElement>(BLOCKS)) item.dir = block.dir;
  }
}

/** The side on which a block's lines begin. */
export function startSide({ dir }: HTMLElement): "Left" | "Right" {
  return dir === "rtl" ? "Right" : "Left";
}

/** Counts words, because the first may be a foreign name. Empty if the block has no letters. */
function guess(block: HTMLElement): string {
  return directionOf(block.textContent?.slice(0, SAMPLE_CHARS).match(/\p{L}\S*/gu) ?? []);
}

function directionOf(words: string[]): string {
  if (words.length === 0) return "";
  const share = words.filter((word) => RIGHT_TO_LEFT.test(word)).length / words.length;
  return share >= RIGHT_TO_LEFT_SHARE_MIN ? "rtl" : "ltr";
}

function inherited(block: HTMLElement): string {
  return block.parentElement?.closest<HTMLElement>("[dir]")?.dir || "ltr";
}

function neighbouring(block: HTMLElement): string {
  return block.previousElementSibling?.getAttribute("dir") || inherited(block);
}

/** Connects Squire's pastes and drops to the normalizer. */
import type Squire from "squire-rte";
import type { Picture } from "../mail/drafts.ts";
import { ClipboardPictures } from "../outgoing/clipboard-pictures.ts";
import { picturesOf, setPicture } from "../outgoing/pictures.ts";
import { editorFragment } from "./editor-html.ts";

export class PasteHandler {
  /** Squire passes on only the HTML, and only after the event. */
  private clipboard: ClipboardPictures | undefined;

  constructor(private readonly onOmission: () => void) {}

  /** Serves as Squire's sanitizer. */
  readonly toFragment = (html: string) =>
    editorFragment(html, { clipboard: this.clipboard, onOmission: this.onOmission });

  /** Must run before Squire is created, so that these listeners come before its own. */
  watch(root: HTMLElement): void {
    const remember = (data: DataTransfer | null) => {
      this.clipboard = data ? new ClipboardPictures(data) : undefined;
    };
    root.addEventListener("paste", (event) => remember(event.clipboardData), true);
    root.addEventListener("drop", (event) => remember(event.dataTransfer), true);
  }

  /** Precedes the loading of HTML that is not pasted. */
  forget(): void {
    this.clipboard = undefined;
  }

  /** Handles Squire's `willPaste`. */
  prepare(editor: Squire, fragment: DocumentFragment, onPictures?: (pictures: Picture[]) => void): void {
    protectFirstItem(editor, fragment);
    onPictures?.(picturesOf(fragment));
    for (const [id, reading] of this.clipboard?.pending ?? []) {
      void reading.then((data) => {
        const image = editor.getRoot().querySelector<HTMLElement>(`[data-missing="${id}"]`);
        if (!image || !data) return;
        setPicture(image, data);
        onPictures?.(picturesOf(editor.getRoot()).filter(({ cid }) => cid === image.dataset.cid));
      });
    }
    this.forget();
  }
}

/** Squire joins the first pasted line to the text at the caret. A list would lose an item, and its numbers would shift. */
function protectFirstItem(editor: Squire, fragment: DocumentFragment): void {
  let first: Node | null = fragment;
  while (first && first.nodeName !== "LI") first = first.firstChild;
  if (!first) return;
  let hasText = false;
  editor.forEachBlock((block) => {
    hasText ||= /[^ \t\r\n]/.test(block.textContent ?? "") || block.querySelector("img") !== null;
  }, false);
  if (hasText) fragment.prepend(document.createElement("div"));
}

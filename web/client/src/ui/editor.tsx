/** Rich-text editor for the message body, based on Squire. */
import DOMPurify from "dompurify";
import { useEffect, useLayoutEffect, useRef } from "preact/hooks";
import Squire from "squire-rte";
import { newCid, type Picture, type SentText } from "../mail/drafts.ts";
import { dataUrl } from "../mail/embedded-images.ts";
import { htmlToText, preservesSpace } from "../mail/html-to-text.ts";
import { removeHidden } from "../mail/sanitized-html.ts";
import { t } from "../texts/index.ts";
import { IconButton } from "./icons.tsx";

/** The outgoing body: inline images are referenced by Content-ID, and remote images by URL. */
function sentText(root: HTMLElement): SentText {
  // A document without a window loads no images.
  const copy = document.implementation.createHTMLDocument().importNode(root, true);
  copy.querySelector(".squire-image-resize-container")?.remove();
  copy.querySelector(":scope > [data-signature]")?.removeAttribute("data-signature");
  const pictures: Picture[] = [];
  for (const image of copy.querySelectorAll("img")) {
    const { cid, remoteSrc } = image.dataset;
    const data = image.getAttribute("src") ?? "";
    if (cid && /^data:[\w/+.-]+;base64,/.test(data)) {
      pictures.push({ cid, name: image.alt, data });
      image.setAttribute("src", `cid:${encodeURI(cid)}`);
    } else if (remoteSrc && !data) image.setAttribute("src", remoteSrc);
    image.removeAttribute("tabindex");
    delete image.dataset.cid;
    delete image.dataset.remoteSrc;
  }
  return { html: copy.innerHTML.replaceAll("\u200b", ""), text: htmlToText(copy), pictures };
}

/** Squire trims text outside `<pre>`, whatever its style. Zero-width spaces shield it, and are never sent. */
function shieldSpace(parent: Node, isPreserved: boolean): void {
  for (const node of parent.childNodes) {
    if (node instanceof HTMLElement) shieldSpace(node, preservesSpace(node, isPreserved));
    else if (node instanceof Text && isPreserved) node.data = node.data.replace(/^(?=[ \t])|(?<=[ \t])$/g, "\u200b");
  }
}

/** Squire unwraps elements that it does not know, which joins their lines and drops their styles. */
function keepBlocks(root: DocumentFragment): void {
  for (const element of root.querySelectorAll<HTMLElement>(
    "center, details, summary, fieldset, hgroup, main, menu, nav",
  )) {
    const block = document.createElement("div");
    block.style.cssText = element.style.cssText;
    if (element.localName === "center") block.style.textAlign ||= "center";
    block.append(...element.childNodes);
    element.replaceWith(block);
  }
}

/**
 * Turns a picture with resize handles into an ordinary selection, before Squire sees the key. Squire would swallow
 * most keys, and delete the picture's whole paragraph.
 */
function selectFocusedPicture(editor: Squire, { target }: KeyboardEvent): void {
  const root = editor.getRoot();
  if (!(target instanceof HTMLImageElement) || !root.contains(target)) return;
  // A click beside the picture is the only public way to remove the handles.
  root.click();
  const range = document.createRange();
  range.selectNode(target);
  editor.focus();
  editor.setSelection(range);
}

function sanitizeToFragment(html: string): DocumentFragment {
  const fragment = DOMPurify.sanitize(html, {
    USE_PROFILES: { html: true },
    FORBID_TAGS: ["style", "form", "input", "button", "select", "textarea"],
    FORBID_ATTR: ["class", "id", "tabindex"],
    RETURN_DOM_FRAGMENT: true,
  });
  const imported = fragment ? document.importNode(fragment, true) : document.createDocumentFragment();
  removeHidden(imported);
  keepBlocks(imported);
  shieldSpace(imported, false);
  return imported;
}

interface EditorProps {
  html: string;
  /** Signature of the sending identity. Changing it replaces the signature in the text. */
  signature: string;
  hasFocus: boolean;
  onStart: (sent: SentText) => void;
  onChange: (html: string, sent: SentText) => void;
  onImage: (file: File, cid: string) => void;
  onFiles: (files: File[]) => void;
}

export function Editor({ html, signature, hasFocus, onStart, onChange, onImage, onFiles }: EditorProps) {
  const root = useRef<HTMLDivElement>(null);
  const squire = useRef<Squire | null>(null);

  // Focus before the first paint: keys typed without focus would trigger shortcuts.
  useLayoutEffect(() => {
    if (!root.current) return;
    const editor = new Squire(root.current, { sanitizeToDOMFragment: sanitizeToFragment });
    squire.current = editor;
    editor.setHTML(html);
    editor.moveCursorToStart();
    if (hasFocus) editor.focus();
    onStart(sentText(root.current));
    let known = editor.getHTML();
    const read = () => {
      const edited = editor.getHTML();
      // Initialisation also fires an input event.
      if (edited === known) return;
      known = edited;
      onChange(edited, sentText(editor.getRoot()));
    };
    editor.addEventListener("input", read);
    editor.addEventListener("pasteImage", (event) => {
      const { clipboardData } = (event as CustomEvent<{ clipboardData: DataTransfer }>).detail;
      const files = [...clipboardData.files];
      const isImage = (file: File) => file.type.startsWith("image/");
      for (const file of files.filter(isImage)) void insertImage(file);
      onFiles(files.filter((file) => !isImage(file)));
    });
    const onKeyDown = (event: KeyboardEvent) => selectFocusedPicture(editor, event);
    addEventListener("keydown", onKeyDown, true);
    return () => {
      removeEventListener("keydown", onKeyDown, true);
      editor.destroy();
    };
  }, []);

  const shownSignature = useRef(signature);
  useEffect(() => {
    if (signature === shownSignature.current || !root.current) return;
    shownSignature.current = signature;
    const next = sanitizeToFragment(signature);
    const own = root.current.querySelector(":scope > [data-signature]");
    if (own) own.replaceWith(next.lastChild ?? "");
    else root.current.insertBefore(next, root.current.querySelector(":scope > blockquote")?.previousSibling ?? null);
  }, [signature]);

  async function insertImage(file: File) {
    const cid = newCid();
    squire.current?.insertImage(await dataUrl(file, file.type), { "data-cid": cid, alt: file.name });
    onImage(file, cid);
  }

  function toggle(tag: string, on: (editor: Squire) => void, off: (editor: Squire) => void) {
    const editor = squire.current;
    if (!editor) return;
    if (editor.hasFormat(tag)) off(editor);
    else on(editor);
    editor.focus();
  }

  function link() {
    const address = prompt(t("linkPrompt"), "https://");
    if (address && /^(https?|mailto):/i.test(address)) squire.current?.makeLink(address);
  }

  return (
    <>
      {/* biome-ignore lint/a11y/useSemanticElements: no field of a form can hold formatted text */}
      <div
        ref={root}
        class="editor"
        role="textbox"
        tabIndex={0}
        aria-multiline="true"
        aria-label={t("body")}
        dir="auto"
        onDrop={(event) => {
          const files = [...(event.dataTransfer?.files ?? [])];
          if (files.length === 0) return;
          event.preventDefault();
          event.stopPropagation();
          onFiles(files);
        }}
      />
      <div class="formats" role="toolbar" aria-label={t("body")}>
        <button
          type="button"
          class="icon-button"
          aria-label={t("bold")}
          title={`${t("bold")} (Ctrl+B)`}
          onClick={() =>
            toggle(
              "B",
              (editor) => editor.bold(),
              (editor) => editor.removeBold(),
            )
          }
        >
          <b>B</b>
        </button>
        <button
          type="button"
          class="icon-button"
          aria-label={t("italic")}
          title={`${t("italic")} (Ctrl+I)`}
          onClick={() =>
            toggle(
              "I",
              (editor) => editor.italic(),
              (editor) => editor.removeItalic(),
            )
          }
        >
          <i>I</i>
        </button>
        <IconButton
          icon="list"
          label={t("list")}
          onClick={() =>
            toggle(
              "UL",
              (editor) => editor.makeUnorderedList(),
              (editor) => editor.removeList(),
            )
          }
        />
        <IconButton
          icon="numbers"
          label={t("numbers")}
          onClick={() =>
            toggle(
              "OL",
              (editor) => editor.makeOrderedList(),
              (editor) => editor.removeList(),
            )
          }
        />
        <IconButton
          icon="quote"
          label={t("quote")}
          onClick={() =>
            toggle(
              "BLOCKQUOTE",
              (editor) => editor.increaseQuoteLevel(),
              (editor) => editor.decreaseQuoteLevel(),
            )
          }
        />
        <IconButton icon="link" label={t("link")} onClick={link} />
      </div>
    </>
  );
}

/** Rich-text editor for messages and signatures, based on Squire. */

import { useSignal } from "@preact/signals";
import type { ComponentChildren } from "preact";
import { useLayoutEffect, useMemo, useRef } from "preact/hooks";
import Squire from "squire-rte";
import type { Picture, SentText } from "../mail/drafts.ts";
import { updateDirections } from "../outgoing/direction.ts";
import { sentText } from "../outgoing/sent-text.ts";
import { shortcutKey } from "../shortcut-key.ts";
import { t } from "../texts/index.ts";
import { PasteHandler } from "./editor-paste.ts";
import { IconButton } from "./icons.tsx";
import { LinkDialog } from "./link-dialog.tsx";
import { replaceSignature } from "./signature.ts";
import { TextStyleMenus } from "./text-style-menus.tsx";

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

export type InsertRef = { current: ((content: string) => void) | null };

interface EditorProps {
  label: string;
  html: string;
  /** Signature of the sending identity. Changing it replaces the signature in the text. */
  signature?: string;
  /** Changing it loads `html` again, which has grown at its end. */
  revision?: number;
  /** Normalized HTML that is sent after the text. The notices cover it too. */
  foldedHtml?: string;
  /** True if something was left out when the text or its quotation was normalized. */
  hasOmissions?: boolean;
  /** Shown below the text. */
  children?: ComponentChildren;
  /** Receives a function that inserts HTML at the caret, as a paste would. */
  insert?: InsertRef;
  onStart?: (sent: SentText) => void;
  onChange: (html: string, sent: SentText) => void;
  /** Resolves to the attributes of the `<img>` to insert, or to null if the picture is refused. */
  onImage: (file: File) => Promise<{ src: string } | null>;
  /** Receives the pictures in pasted and dropped HTML. */
  onPictures?: (pictures: Picture[]) => void;
  /** Takes pasted and dropped files as attachments. Without it, all files are treated as pictures. */
  onFiles?: (files: File[]) => void;
}

export function Editor({
  label,
  html,
  signature = "",
  revision,
  foldedHtml = "",
  hasOmissions,
  children,
  insert,
  onStart,
  onChange,
  onImage,
  onPictures,
  onFiles,
}: EditorProps) {
  const isLinking = useSignal(false);
  const takeFiles = onFiles ?? ((files: File[]) => files.map(insertImage));
  const root = useRef<HTMLDivElement>(null);
  const squire = useRef<Squire | null>(null);
  const known = useRef("");
  const hasOwnOmissions = useSignal(false);
  const pastes = useMemo(() => new PasteHandler(() => (hasOwnOmissions.value = true)), []);
  const folded = useMemo(
    () => ({
      hasMissing: /<img[^<]* data-missing="/.test(foldedHtml),
      hasRemote: /<img[^<]* data-remote-src="/.test(foldedHtml),
    }),
    [foldedHtml],
  );
  const hasMissingPictures = useSignal(false);
  const hasRemotePictures = useSignal(false);

  function followEdit(editor: Squire) {
    const text = editor.getRoot();
    editor.modifyDocument(() => updateDirections(text));
    hasMissingPictures.value = text.querySelector("img[data-missing]") !== null;
    hasRemotePictures.value = text.querySelector("img[data-remote-src]") !== null;
  }

  useLayoutEffect(() => {
    if (!root.current) return;
    pastes.watch(root.current);
    const editor = new Squire(root.current, { sanitizeToDOMFragment: pastes.toFragment });
    squire.current = editor;
    if (insert) insert.current = (inserted) => editor.focus().insertHTML(inserted, true);
    const read = () => {
      followEdit(editor);
      const edited = editor.getHTML();
      // Initialisation also fires an input event.
      if (edited === known.current) return;
      known.current = edited;
      onChange(edited, sentText(editor.getRoot()));
    };
    editor.addEventListener("input", read);
    editor.addEventListener("willPaste", (event) => {
      const { fragment } = (event as CustomEvent<{ fragment?: DocumentFragment }>).detail;
      if (fragment) pastes.prepare(editor, fragment, onPictures);
    });
    editor.addEventListener("pasteImage", (event) => {
      const { clipboardData } = (event as CustomEvent<{ clipboardData: DataTransfer }>).detail;
      const files = [...clipboardData.files];
      const isImage = (file: File) => file.type.startsWith("image/");
      for (const file of files.filter(isImage)) void insertImage(file);
      takeFiles(files.filter((file) => !isImage(file)));
    });
    const onKeyDown = (event: KeyboardEvent) => selectFocusedPicture(editor, event);
    addEventListener("keydown", onKeyDown, true);
    return () => {
      removeEventListener("keydown", onKeyDown, true);
      editor.destroy();
    };
  }, []);

  useLayoutEffect(() => {
    const editor = squire.current;
    if (!editor) return;
    const { children: blocks } = editor.getRoot();
    const { startContainer } = editor.getSelection();
    const index = known.current ? [...blocks].findIndex((block) => block.contains(startContainer)) : -1;
    pastes.forget();
    editor.setHTML(html);
    followEdit(editor);
    editor.moveCursorToStart();
    // The caret returns to the end of its paragraph.
    const last = blocks[index] && document.createTreeWalker(blocks[index], NodeFilter.SHOW_TEXT).lastChild();
    if (blocks[index]) {
      const range = document.createRange();
      range.setStart(last ?? blocks[index], last?.textContent?.length ?? 0);
      editor.setSelection(range);
    }
    onStart?.(sentText(editor.getRoot()));
    known.current = editor.getHTML();
  }, [revision]);

  const shownSignature = useRef(signature);
  useLayoutEffect(() => {
    if (signature === shownSignature.current || !root.current) return;
    squire.current?.saveUndoState();
    replaceSignature(root.current, shownSignature.current, signature);
    shownSignature.current = signature;
  }, [signature]);

  async function insertImage(file: File) {
    const attributes = await onImage(file);
    if (attributes) squire.current?.insertImage(attributes.src, attributes);
  }

  function pickImage() {
    const picker = Object.assign(document.createElement("input"), { type: "file", accept: "image/*" });
    picker.onchange = () => {
      squire.current?.focus();
      for (const file of picker.files ?? []) void insertImage(file);
    };
    picker.click();
  }

  function toggle(tag: string, on: (editor: Squire) => void, off: (editor: Squire) => void) {
    const editor = squire.current;
    if (!editor) return;
    if (editor.hasFormat(tag)) off(editor);
    else on(editor);
    editor.focus();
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
        aria-label={label}
        onKeyDown={(event) => {
          if (shortcutKey(event) !== "k" || !(event.ctrlKey || event.metaKey)) return;
          event.preventDefault();
          isLinking.value = true;
        }}
        onDrop={(event) => {
          const files = [...(event.dataTransfer?.files ?? [])];
          if (files.length === 0) return;
          event.preventDefault();
          event.stopPropagation();
          takeFiles(files);
        }}
      />
      {children}
      {(hasOmissions || hasOwnOmissions.value) && (
        <p class="warning picture-note" role="alert">
          {t("stylesOmitted")}
        </p>
      )}
      {(hasMissingPictures.value || folded.hasMissing) && (
        <p class="warning picture-note" role="alert">
          {t("picturesMissing")}
        </p>
      )}
      {(hasRemotePictures.value || folded.hasRemote) && <p class="muted picture-note">{t("picturesLinked")}</p>}
      <div class="formats" role="toolbar" aria-label={t("formatting")}>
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
        <TextStyleMenus editor={() => squire.current} />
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
        <IconButton icon="link" label={t("link")} shortcut="Ctrl+K" onClick={() => (isLinking.value = true)} />
        <IconButton icon="image" label={t("insertPicture")} onClick={pickImage} />
      </div>
      {isLinking.value && squire.current && (
        <LinkDialog editor={squire.current} onClose={() => (isLinking.value = false)} />
      )}
    </>
  );
}

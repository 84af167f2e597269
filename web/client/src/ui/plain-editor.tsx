/** Plain-text mode: its editor, and the conversion of a draft to it and back. */
import { useLayoutEffect, useRef } from "preact/hooks";
import { readStored, writeStored } from "../jmap/storage.ts";
import type { Composition } from "../mail/composition.ts";
import { type Draft, isLogo, type SentText, textToHtml } from "../mail/drafts.ts";
import { sentTextOfHtml } from "../outgoing/sent-text.ts";
import { t } from "../texts/index.ts";
import type { InsertRef } from "./editor.tsx";

const PREFERENCE_KEY = "mailrook.writesPlainText";

/** Pictures become files, so that none is dropped unseen. A signature's logo is left out. */
export function asPlain(draft: Draft, { text, pictures }: SentText): Draft {
  const attachments = draft.attachments.flatMap((file) => {
    if (!file.cid) return file;
    const isKept = !isLogo(file.cid) && pictures.some(({ cid }) => cid === file.cid);
    return isKept ? { ...file, cid: null, wasInline: true } : [];
  });
  // The conversion trims the empty lines that are there to write in.
  const room = /^<div( dir="\w+")?><br><\/div>/.test(draft.html) && text.trim() ? "\n\n" : "";
  return { ...draft, attachments, text: text.trim() ? room + text : "" };
}

/** Converts a new draft to plain text if the user has last chosen that. */
export function inPreferredFormat(draft: Draft): Draft {
  return readStored(localStorage, PREFERENCE_KEY, false) ? asPlain(draft, sentTextOfHtml(draft.html)) : draft;
}

/** Appends the quotation to a plain-text draft, where it is never folded. */
export function withPlainQuote(draft: Draft): Draft {
  const { quote, inReplyTo } = draft;
  if (!quote) return draft;
  // A reply does not send the original's pictures back as files.
  const { attachments } = asPlain(draft, inReplyTo ? { ...quote.sent, pictures: [] } : quote.sent);
  const text = `${draft.text}${draft.text?.endsWith("\n") ? "\n" : "\n\n"}${quote.sent.text}`;
  return { ...draft, attachments, text, html: draft.html + quote.html, quote: null };
}

export function toggleFormat(composition: Composition): void {
  composition.unfoldQuote();
  const draft = composition.current;
  writeStored(localStorage, PREFERENCE_KEY, draft.text === null);
  if (draft.text === null) {
    composition.change(asPlain(draft, composition.sentText));
    composition.editorText = { html: "", text: "", pictures: [] };
  } else if (draft.text === asPlain(draft, sentTextOfHtml(draft.html)).text) {
    // The text is unchanged, so its formatting and pictures return.
    composition.change({ text: null, attachments: draft.attachments.filter(({ wasInline }) => !wasInline) });
  } else {
    const attachments = draft.attachments.map((file) => ({ ...file, wasInline: false }));
    composition.change({ text: null, html: textToHtml(draft.text), attachments });
  }
}

interface PlainEditorProps {
  text: string;
  /** Receives a function that inserts text at the caret. */
  insert: InsertRef;
  onChange: (text: string) => void;
  onFiles: (files: File[]) => void;
}

export function PlainEditor({ text, insert, onChange, onFiles }: PlainEditorProps) {
  const field = useRef<HTMLTextAreaElement>(null);
  insert.current = (inserted) => {
    field.current?.focus();
    // Unlike setting the value, this can be undone.
    document.execCommand("insertText", false, inserted);
  };
  useLayoutEffect(() => {
    const area = field.current;
    if (!area || area.value === text) return;
    // Setting the value moves the caret to the end.
    const { selectionStart, selectionEnd } = area;
    area.value = text;
    area.setSelectionRange(selectionStart, selectionEnd);
  }, [text]);
  return (
    <textarea
      ref={field}
      class="editor"
      aria-label={t("body")}
      dir="auto"
      onInput={(event) => onChange(event.currentTarget.value)}
      onPaste={({ clipboardData }) => {
        // Office programs put a picture of the copied text beside it.
        if (clipboardData && !clipboardData.getData("text/plain")) onFiles([...clipboardData.files]);
      }}
    />
  );
}

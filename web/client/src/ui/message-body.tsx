/** Content of a message, part by part: HTML in its own frame, plain text and photos here, then the files. */
import { useSignal } from "@preact/signals";
import { useEffect, useMemo } from "preact/hooks";
import type { Email } from "../jmap/types.ts";
import { imagesByCid, loadImages, mentionedCids } from "../mail/embedded-images.ts";
import { fileName } from "../mail/file-names.ts";
import { layOut, type PartImages, partKey, type Segment } from "../mail/message-parts.ts";
import { type TextBlock, textBlocks, textSpans } from "../mail/plain-text.ts";
import { isReplySubject } from "../mail/quote-folding.ts";
import { loadRemoteImages } from "../mail/remote-images.ts";
import { type RemoteImages, type SanitizedHtml, shownCids } from "../mail/sanitized-html.ts";
import { t } from "../texts/index.ts";
import { Attachments } from "./attachments.tsx";
import { useApp } from "./context.ts";
import { MessageFrame } from "./message-frame.tsx";

const NO_IMAGES: Map<string, string> = new Map();

/** The message's embedded images; null while they load. */
function useImages(email: Email): PartImages | null {
  const app = useApp();
  const images = useSignal<PartImages | null>(null);
  useEffect(() => {
    void loadImages(app.connection, email).then((loaded) => {
      images.value = loaded;
    });
  }, [email.id]);
  return images.value;
}

function mergeRemoteImages(results: Iterable<SanitizedHtml>): RemoteImages {
  const merged: RemoteImages = new Map();
  for (const { remoteImages } of results) {
    for (const [address, places] of remoteImages) merged.set(address, [...(merged.get(address) ?? []), ...places]);
  }
  return merged;
}

/** Banner above a message with remote images: offers to load them, and reports any that failed. */
function RemoteImagesLine({ images }: { images: RemoteImages }) {
  const isWanted = useSignal(false);
  const missing = useSignal(0);
  useEffect(() => {
    if (!isWanted.value) return;
    const abort = new AbortController();
    const show = (address: string, data: string) => {
      for (const place of images.get(address) ?? []) place(data);
    };
    void loadRemoteImages([...images.keys()], show, abort.signal).then((count) => {
      if (!abort.signal.aborted) missing.value = count;
    });
    return () => abort.abort();
  }, [images, isWanted.value]);
  if (isWanted.value) {
    return missing.value > 0 ? (
      <p class="images-hidden">{t("imagesMissing", { missing: missing.value, count: images.size })}</p>
    ) : null;
  }
  return (
    <p class="images-hidden">
      <span>{t("imagesHidden")}</span>
      <button type="button" onClick={() => (isWanted.value = true)}>
        {t("showImages")}
      </button>
    </p>
  );
}

function Linked({ text }: { text: string }) {
  return (
    <>
      {textSpans(text).map(({ text: part, link }, index) =>
        link ? (
          <a key={index} href={link} target="_blank" rel="noopener noreferrer">
            {part}
          </a>
        ) : (
          part
        ),
      )}
    </>
  );
}

function Block({ block }: { block: TextBlock }) {
  const text = (
    <div class={`text-${block.kind}`} dir="auto">
      <Linked text={block.text} />
    </div>
  );
  if (!block.isFolded) return text;
  return (
    <details class="quote-fold">
      <summary aria-label={t("showQuote")} title={t("showQuote")}>
        •••
      </summary>
      {text}
    </details>
  );
}

function PlainText({ text, mayFold }: { text: string; mayFold: boolean }) {
  const blocks = useMemo(() => textBlocks(text, mayFold), [text, mayFold]);
  return (
    <div class="plain-text">
      {blocks.map((block, index) => (
        <Block key={index} block={block} />
      ))}
    </div>
  );
}

export function MessageBody({ email }: { email: Email }) {
  const images = useImages(email);
  const frames = useSignal<ReadonlyMap<string, SanitizedHtml>>(new Map());
  const embedded = useMemo(() => {
    const byCid = imagesByCid(email, images ?? NO_IMAGES);
    // A new map would re-render the frames.
    return byCid.size > 0 ? byCid : NO_IMAGES;
  }, [images]);
  const { segments, files } = useMemo(() => {
    const cids = images ? [...frames.value.values()].flatMap(({ body }) => shownCids(body)) : mentionedCids(email);
    return layOut(email, images ?? NO_IMAGES, cids);
  }, [images, frames.value]);
  const remoteImages = useMemo(() => mergeRemoteImages(frames.value.values()), [frames.value]);
  const isTruncated = Object.values(email.bodyValues).some((value) => value.isTruncated);
  const mayFold = isReplySubject(email.subject);
  const show = (segment: Segment) => {
    const key = partKey(segment.part);
    if (segment.kind === "image") {
      return <img key={key} class="message-image" src={segment.data} alt={fileName(segment.part, t("unnamed"))} />;
    }
    if (segment.kind === "text") return <PlainText key={key} text={segment.text} mayFold={mayFold} />;
    return (
      <MessageFrame
        key={key}
        email={email}
        html={segment.text}
        images={embedded}
        mayFold={mayFold}
        onSanitized={(result) => (frames.value = new Map(frames.peek()).set(key, result))}
      />
    );
  };
  return (
    <>
      <div class="message-body">
        {remoteImages.size > 0 && <RemoteImagesLine images={remoteImages} />}
        {segments.map(show)}
        {isTruncated && <p class="muted">{t("truncated")}</p>}
      </div>
      <Attachments parts={files} />
    </>
  );
}

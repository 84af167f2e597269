/** Text of a message: HTML in its own frame, plain text here. */
import { useSignal } from "@preact/signals";
import { useEffect, useMemo } from "preact/hooks";
import type { Email } from "../jmap/types.ts";
import { bodyText } from "../mail/drafts.ts";
import { loadEmbeddedImages } from "../mail/embedded-images.ts";
import { type TextBlock, textBlocks, textSpans } from "../mail/plain-text.ts";
import { loadRemoteImages } from "../mail/remote-images.ts";
import type { EmbeddedImages, RemoteImages } from "../mail/sanitized-html.ts";
import { t } from "../texts/index.ts";
import { useApp } from "./context.ts";
import { MessageFrame } from "./message-frame.tsx";

/** Images that the text shows by their `cid:`, as the frame may load nothing. */
function useEmbeddedImages(email: Email, html: string): EmbeddedImages {
  const app = useApp();
  const images = useSignal<EmbeddedImages>(new Map());
  useEffect(() => {
    if (!html.includes("cid:")) return;
    loadEmbeddedImages(app.connection, email, html)
      .then((loaded) => {
        images.value = loaded;
      })
      .catch(() => {});
  }, [email.id]);
  return images.value;
}

/** Line above a message with images of other sites: offers to show them, and tells if some cannot be had. */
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

export function MessageBody({ email }: { email: Email }) {
  const html = bodyText(email, "text/html");
  const text = bodyText(email, "text/plain");
  const blocks = useMemo(() => (html ? [] : textBlocks(text)), [html, text]);
  const images = useEmbeddedImages(email, html);
  const remoteImages = useSignal<RemoteImages>(new Map());
  const isTruncated = Object.values(email.bodyValues).some((value) => value.isTruncated);
  return (
    <div class="message-body">
      {remoteImages.value.size > 0 && <RemoteImagesLine images={remoteImages.value} />}
      {html ? (
        <MessageFrame
          email={email}
          html={html}
          images={images}
          onSanitized={(result) => (remoteImages.value = result.remoteImages)}
        />
      ) : (
        <div class="plain-text">
          {blocks.map((block, index) => (
            <Block key={index} block={block} />
          ))}
        </div>
      )}
      {isTruncated && <p class="muted">{t("truncated")}</p>}
    </div>
  );
}

/** A message's attachments. Pictures and PDFs have a preview, messages and reports open in place; all can be saved. */

import { useSignal } from "@preact/signals";
import type { ComponentChildren } from "preact";
import { useEffect } from "preact/hooks";
import type { BodyPart } from "../jmap/types.ts";
import { holdsMessage, reportKind } from "../mail/attached-messages.ts";
import { isPicture, loadImage } from "../mail/embedded-images.ts";
import { fileName } from "../mail/file-names.ts";
import { type PartImages, partKey } from "../mail/message-parts.ts";
import { useIsMatch } from "../search/matches.tsx";
import { formatSize, t } from "../texts/index.ts";
import { BlobText } from "./blob-text.tsx";
import { useApp } from "./context.ts";
import { startSavingPart } from "./download.ts";
import { DownloadAll } from "./download-all.tsx";
import { Icon, IconButton, type IconName } from "./icons.tsx";
import { isPdf, PdfPreview } from "./pdf-preview.tsx";
import { PicturePreview } from "./picture-preview.tsx";

/** A thumbnail costs the download of the whole picture. Pictures beyond these limits load when they are previewed. */
const THUMBNAILS_MAX = 24;
const THUMBNAIL_BYTES_MAX = 15_000_000;

/** A larger message or report waits for a click. */
const OPENED_BYTES_MAX = 2_000_000;

/** Matched against the media type and the file name. */
const ICONS: [RegExp, IconName][] = [
  [/^image\//, "image"],
  [/^text\/calendar|\.ics$/, "calendar"],
  [/\.(xlsx?|ods|csv|tsv)$/, "table"],
  [/\.(zip|gz|tgz|tar|7z|rar|xz|bz2)$/, "archive"],
  [/\.(html?|xml|json|patch|diff|js|py|sh)$/, "code"],
  [/^text\/|\.(pdf|docx?|odt|rtf|txt|pptx?|odp)$/, "document"],
];

function nameOf(part: BodyPart): string {
  return fileName(part, t(reportKind(part) ?? "unnamed"));
}

function Name({ part }: { part: BodyPart }) {
  return <span dir="auto">{useIsMatch(part) ? <mark>{nameOf(part)}</mark> : nameOf(part)}</span>;
}

function Label({ part, icon }: { part: BodyPart; icon?: IconName }) {
  const name = nameOf(part);
  const kind = `${part.type} ${name}`.toLowerCase();
  return (
    <>
      <Icon name={icon ?? ICONS.find(([pattern]) => pattern.test(kind))?.[1] ?? "file"} />
      <Name part={part} />
      <small>{formatSize(part.size)}</small>
    </>
  );
}

function SaveButton({ part }: { part: BodyPart }) {
  const app = useApp();
  const name = nameOf(part);
  return (
    <IconButton icon="download" label={t("download", { name })} onClick={() => startSavingPart(app, part, name)} />
  );
}

function Pdf({ part }: { part: BodyPart }) {
  const isOpen = useSignal(false);
  const name = nameOf(part);
  return (
    <li class="pdf">
      <div class="attachment-row">
        <button
          type="button"
          title={t("previewFile", { name })}
          aria-haspopup="dialog"
          onClick={() => (isOpen.value = true)}
        >
          <Label part={part} />
        </button>
        <SaveButton part={part} />
      </div>
      {isOpen.value && <PdfPreview part={part} name={name} onClose={() => (isOpen.value = false)} />}
    </li>
  );
}

function Container({
  part,
  opensAtOnce,
  children,
}: {
  part: BodyPart;
  opensAtOnce: boolean;
  children: ComponentChildren;
}) {
  const isOpen = useSignal((useIsMatch(part) || opensAtOnce) && part.size <= OPENED_BYTES_MAX);
  return (
    <li class="attached">
      <div class="attachment-row">
        <button type="button" aria-expanded={isOpen.value} onClick={() => (isOpen.value = !isOpen.value)}>
          <Label part={part} icon={isOpen.value ? "down" : "next"} />
        </button>
        <SaveButton part={part} />
      </div>
      {isOpen.value && <div class="attached-content">{children}</div>}
    </li>
  );
}

/** `inline` with the pictures that it lacks. They load one at a time, so that other requests find a connection. */
function useThumbnails(pictures: BodyPart[], inline: PartImages | null): PartImages {
  const { connection } = useApp().shown;
  const loaded = useSignal<PartImages>(new Map());
  const wanted = inline ? pictures.filter((part) => !inline.has(partKey(part))).slice(0, THUMBNAILS_MAX) : [];
  useEffect(() => {
    let isShown = true;
    const load = async () => {
      let bytes = 0;
      for (const part of wanted) {
        if (!isShown || bytes + part.size > THUMBNAIL_BYTES_MAX) continue;
        bytes += part.size;
        if (loaded.peek().has(partKey(part))) continue;
        const data = await loadImage(connection, part).catch(() => null);
        if (data) loaded.value = new Map(loaded.peek()).set(partKey(part), data);
      }
    };
    void load();
    return () => {
      isShown = false;
    };
  }, [wanted.map(partKey).join()]);
  return new Map([...(inline ?? []), ...loaded.value]);
}

interface AttachmentsProps {
  parts: BodyPart[];
  /** Pictures that were loaded for the body; null while they load. */
  images: PartImages | null;
  /** Renders an attached message; null where messages are nested too deeply. */
  showMessage: ((part: BodyPart) => ComponentChildren) | null;
}

export function Attachments({ parts, images, showMessage }: AttachmentsProps) {
  const app = useApp();
  const previewed = useSignal<BodyPart | null>(null);
  const pictures = parts.filter(isPicture);
  const thumbnails = useThumbnails(pictures, images);
  if (parts.length === 0) return null;
  const hasOneMessage = parts.filter(holdsMessage).length === 1;
  const firstReport = parts.find((part) => reportKind(part) === "deliveryReport");

  function item(part: BodyPart) {
    const [key, name] = [partKey(part), nameOf(part)];
    if (reportKind(part)) {
      return (
        <Container key={key} part={part} opensAtOnce={part === firstReport}>
          <BlobText blobId={part.blobId ?? ""} content={part.content} />
        </Container>
      );
    }
    if (showMessage && holdsMessage(part)) {
      return (
        <Container key={key} part={part} opensAtOnce={hasOneMessage}>
          {showMessage(part)}
        </Container>
      );
    }
    if (isPicture(part)) {
      const data = thumbnails.get(key);
      return (
        <li key={key} class="picture">
          <button
            type="button"
            class="thumbnail"
            title={name}
            aria-label={t("previewFile", { name })}
            onClick={() => (previewed.value = part)}
          >
            {data ? <img src={data} alt="" decoding="async" /> : <Icon name="image" />}
          </button>
          <div class="attachment-row" title={name}>
            <Name part={part} />
            <small>{formatSize(part.size)}</small>
            <SaveButton part={part} />
          </div>
        </li>
      );
    }
    if (isPdf(part)) return <Pdf key={key} part={part} />;
    return (
      <li key={key}>
        <button type="button" title={t("download", { name })} onClick={() => startSavingPart(app, part, name)}>
          <Label part={part} />
        </button>
      </li>
    );
  }

  return (
    <>
      <ul class="attachments" aria-label={t("attachments")}>
        {[...parts.filter((part) => !isPicture(part)), ...pictures].map(item)}
      </ul>
      {parts.length > 1 && <DownloadAll parts={parts} nameOf={nameOf} />}
      {previewed.value && (
        <PicturePreview
          pictures={pictures}
          part={previewed.value}
          loaded={thumbnails}
          onShow={(part) => (previewed.value = part)}
        />
      )}
    </>
  );
}

import { useEffect } from "preact/hooks";
import type { BodyPart } from "../jmap/types.ts";
import { loadImage } from "../mail/embedded-images.ts";
import { fileName } from "../mail/file-names.ts";
import { type PartImages, partKey } from "../mail/message-parts.ts";
import { formatSize, t } from "../texts/index.ts";
import { useApp } from "./context.ts";
import { Dialog } from "./dialog.tsx";
import { startSavingPart } from "./download.ts";
import { IconButton } from "./icons.tsx";
import { useLoaded } from "./loaded.ts";

interface PicturePreviewProps {
  pictures: BodyPart[];
  part: BodyPart;
  /** Pictures that need no download. */
  loaded: PartImages;
  /** Shows another picture; null closes the dialog. */
  onShow: (part: BodyPart | null) => void;
}

/** Dialog that shows the attached pictures one at a time. */
export function PicturePreview({ pictures, part, loaded, onShow }: PicturePreviewProps) {
  const app = useApp();
  const name = fileName(part, t("unnamed"));
  const data = useLoaded(part, async () => loaded.get(partKey(part)) ?? loadImage(app.shown.connection, part));
  const index = pictures.indexOf(part);
  const step = (by: number) => onShow(pictures.at((index + by) % pictures.length) ?? null);
  useEffect(() => {
    const follow = ({ key }: KeyboardEvent) => {
      if (key === "ArrowRight" || key === "ArrowLeft") step(key === "ArrowRight" ? 1 : -1);
    };
    addEventListener("keydown", follow);
    return () => removeEventListener("keydown", follow);
  });
  return (
    <Dialog title={name} onClose={() => onShow(null)}>
      <div class="preview">
        {data ? <img src={data} alt={name} /> : <p class="muted">{t(data === null ? "noPreview" : "loadingPart")}</p>}
      </div>
      <div class="toolbar">
        {pictures.length > 1 && (
          <>
            <IconButton icon="back" label={t("previousPicture")} onClick={() => step(-1)} />
            <span class="muted" role="status">{`${index + 1} / ${pictures.length}`}</span>
            <IconButton icon="next" label={t("nextPicture")} onClick={() => step(1)} />
          </>
        )}
        <span class="space" />
        <span class="muted">{formatSize(part.size)}</span>
        <IconButton icon="download" label={t("download", { name })} onClick={() => startSavingPart(app, part, name)} />
      </div>
    </Dialog>
  );
}

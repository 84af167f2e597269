/** The composer's list of attached files and running uploads. */
import type { Composition } from "../mail/composition.ts";
import { isLogo } from "../mail/drafts.ts";
import { formatSize, t } from "../texts/index.ts";
import { Icon } from "./icons.tsx";

export function Files({ composition }: { composition: Composition }) {
  const { attachments } = composition.draft.value;
  const listed = attachments.filter((attachment) => !attachment.cid);
  const uploads = composition.uploads.value.filter(({ cid }) => !isLogo(cid));
  if (listed.length + uploads.length === 0) return null;
  return (
    <ul class="attachments">
      {listed.map((attachment) => (
        <li key={attachment.blobId}>
          <span class="file">
            <Icon name="file" />
            <span dir="auto">{attachment.name || t("unnamed")}</span>
            <small>{formatSize(attachment.size)}</small>
            <button
              type="button"
              aria-label={t("removeItem", { name: attachment.name })}
              title={t("removeItem", { name: attachment.name })}
              onClick={() => composition.change({ attachments: attachments.filter((other) => other !== attachment) })}
            >
              ×
            </button>
          </span>
        </li>
      ))}
      {uploads.map((upload) => (
        <li key={upload.id}>
          <span class="file">
            <Icon name="file" />
            <span dir="auto">{upload.name}</span>
            <progress value={upload.share} aria-label={upload.name} />
            <button
              type="button"
              aria-label={t("removeItem", { name: upload.name })}
              title={t("removeItem", { name: upload.name })}
              onClick={() => upload.abort.abort()}
            >
              ×
            </button>
          </span>
        </li>
      ))}
    </ul>
  );
}

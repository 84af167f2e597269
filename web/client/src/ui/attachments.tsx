/** A message's attachments, each shown as a download button. */
import type { BodyPart } from "../jmap/types.ts";
import { fileName } from "../mail/file-names.ts";
import { formatSize, t } from "../texts/index.ts";
import { useApp } from "./context.ts";
import { saveFile } from "./download.ts";
import { Icon } from "./icons.tsx";

export function Attachments({ parts }: { parts: BodyPart[] }) {
  const app = useApp();
  if (parts.length === 0) return null;
  return (
    <ul class="attachments" aria-label={t("attachments")}>
      {parts.map((part) => {
        const name = fileName(part, t("unnamed"));
        return (
          <li key={part.blobId}>
            <button
              type="button"
              title={t("download", { name })}
              onClick={() => saveFile(app, part.blobId ?? "", name).catch((error) => app.reportFailure(error))}
            >
              <Icon name="file" />
              <span dir="auto">{name}</span>
              <small>{formatSize(part.size)}</small>
            </button>
          </li>
        );
      })}
    </ul>
  );
}

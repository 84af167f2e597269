import type { Id } from "../jmap/types.ts";
import { formatSize, t } from "../texts/index.ts";
import { useApp } from "./context.ts";
import { useLoaded } from "./loaded.ts";

/** Laying out more text would stall the page. */
const SHOWN_BYTES_MAX = 256_000;

/** The start of a blob as text: a message's source, or a report. `content` spares the download. */
export function BlobText({ blobId, content }: { blobId: Id; content?: Blob }) {
  const { connection } = useApp().shown;
  const loaded = useLoaded(blobId, async () => {
    const blob = content ?? (await connection.download(blobId, "text", "application/octet-stream"));
    return { text: await blob.slice(0, SHOWN_BYTES_MAX).text(), isCut: blob.size > SHOWN_BYTES_MAX };
  });
  if (!loaded) return <p class="muted">{t(loaded === null ? "loadFailed" : "loadingPart")}</p>;
  return (
    <>
      {loaded.isCut && <p class="muted">{t("textCut", { size: formatSize(SHOWN_BYTES_MAX) })}</p>}
      <pre class="blob-text" dir="ltr">
        {loaded.text.trimEnd()}
      </pre>
    </>
  );
}

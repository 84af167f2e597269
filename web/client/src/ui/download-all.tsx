/** Saves a message's attachments as one ZIP archive, and names those that are missing from it. */
import { useSignal } from "@preact/signals";
import { downloadZip } from "client-zip";
import type { BodyPart } from "../jmap/types.ts";
import { archiveNamer } from "../mail/archive-names.ts";
import { downloadPart } from "../mail/encoded-messages.ts";
import { t } from "../texts/index.ts";
import { useApp } from "./context.ts";
import { saveFile } from "./download.ts";
import { Icon } from "./icons.tsx";

export function DownloadAll({ parts, nameOf }: { parts: BodyPart[]; nameOf: (part: BodyPart) => string }) {
  const app = useApp();
  const done = useSignal<number | null>(null);

  async function save() {
    const { connection } = app.shown;
    const uniqueName = archiveNamer();
    const files: File[] = [];
    const failed: string[] = [];
    // One at a time, so that other requests find a connection.
    for (const [index, part] of parts.entries()) {
      done.value = index;
      const name = uniqueName(nameOf(part));
      const content = await downloadPart(connection, part, name).catch(() => null);
      if (app.isStopped) return;
      if (content) files.push(new File([content], name));
      else failed.push(name);
    }
    if (files.length > 0) await saveFile(downloadZip(files).blob(), `${t("attachments")}.zip`);
    if (failed.length > 0) app.notify(t("notDownloaded", { names: failed.join(", ") }));
  }

  function start() {
    if (done.value !== null) return;
    save()
      .catch((error) => app.reportFailure(error))
      .finally(() => (done.value = null));
  }

  return (
    <button type="button" class="quiet download-all" aria-disabled={done.value !== null} onClick={start}>
      <Icon name="download" />
      {t("downloadAll")}
      {done.value !== null && <progress value={done.value} max={parts.length} />}
    </button>
  );
}

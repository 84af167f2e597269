/** Opens the label dialog, which is loaded on demand. */
import { useSignal } from "@preact/signals";
import type { EmailSummary } from "../jmap/types.ts";
import { t } from "../texts/index.ts";
import { IconButton } from "./icons.tsx";
import { lazyChunk, requireLazyChunk } from "./lazy-loader.ts";

/** Without `emails`, the labels are those of the selection. */
export function LabelButton({ emails, caption }: { emails?: EmailSummary[]; caption?: string }) {
  const isOpen = useSignal(false);
  const LabelDialog = lazyChunk.value?.LabelDialog;
  const open = () => requireLazyChunk().then(() => (isOpen.value = true));
  return (
    <>
      <IconButton icon="label" label={t("labels")} caption={caption} onClick={open} />
      {isOpen.value && LabelDialog && <LabelDialog emails={emails} onClose={() => (isOpen.value = false)} />}
    </>
  );
}

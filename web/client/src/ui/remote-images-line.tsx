/** The reader's consent to remote images: for one message, or always for a sender. */
import { useSignal } from "@preact/signals";
import { useEffect } from "preact/hooks";
import { imageSenders, setImageSender } from "../mail/image-senders.ts";
import { loadRemoteImages } from "../mail/remote-images.ts";
import type { RemoteImages } from "../mail/sanitized-html.ts";
import { t } from "../texts/index.ts";
import { IconButton } from "./icons.tsx";
import { Group } from "./settings-group.tsx";

/** Banner above a message with remote images. `sender` is absent if the address in From cannot be relied on. */
export function RemoteImagesLine({ images, sender }: { images: RemoteImages; sender: string | undefined }) {
  const isAsked = useSignal(false);
  const missing = useSignal(0);
  const isAlways = sender !== undefined && imageSenders().includes(sender.toLowerCase());
  const isWanted = isAsked.value || isAlways;
  useEffect(() => {
    if (!isWanted) return;
    const abort = new AbortController();
    const show = (address: string, data: string) => {
      for (const place of images.get(address) ?? []) place(data);
    };
    void loadRemoteImages([...images.keys()], show, abort.signal).then((count) => {
      if (!abort.signal.aborted) missing.value = count;
    });
    return () => abort.abort();
  }, [images, isWanted]);
  const failure = missing.value > 0 && t("imagesMissing", { missing: missing.value, count: images.size });
  if (isWanted && !isAlways && !failure) return null;
  return (
    <p class="images-hidden">
      {isWanted ? (
        <span>{failure || t("imagesAlwaysShown")}</span>
      ) : (
        <span title={t("imagesHidden")}>{t("imagesBlocked")}</span>
      )}
      {!isWanted && (
        <button type="button" title={t("imagesHidden")} onClick={() => (isAsked.value = true)}>
          {t("showImages")}
        </button>
      )}
      {sender && (
        <button type="button" onClick={() => setImageSender(sender, !isAlways)}>
          {t(isAlways ? "stopShowingImages" : "alwaysShowImages")}
        </button>
      )}
    </p>
  );
}

/** The allowed senders, for the settings. */
export function ImageSenders() {
  const senders = imageSenders().toSorted();
  if (senders.length === 0) return null;
  return (
    <Group title={t("imageSenders")}>
      <ul class="image-senders">
        {senders.map((name) => (
          <li key={name}>
            <bdi>{name}</bdi>
            <IconButton icon="close" label={t("removeItem", { name })} onClick={() => setImageSender(name, false)} />
          </li>
        ))}
      </ul>
    </Group>
  );
}

/** Chooses or removes a contact's photo. */
import { useRef } from "preact/hooks";
import { t } from "../texts/index.ts";
import { useApp } from "../ui/context.ts";
import { Icon, IconButton } from "../ui/icons.tsx";
import { scaled } from "./photos.ts";

export function PhotoField({ uri, onChange }: { uri: string; onChange: (uri: string) => void }) {
  const app = useApp();
  const picker = useRef<HTMLInputElement>(null);
  function read(input: HTMLInputElement) {
    const file = input.files?.[0];
    if (file) scaled(file).then(onChange, () => app.notify(t("photoUnreadable")));
    input.value = "";
  }
  return (
    <p class="buttons">
      {uri && <img class="initials" src={uri} alt={t("photo")} />}
      <button type="button" onClick={() => picker.current?.click()}>
        <Icon name="image" />
        {t("photo")}…
      </button>
      {uri && <IconButton icon="close" label={t("removeItem", { name: t("photo") })} onClick={() => onChange("")} />}
      <input ref={picker} type="file" accept="image/*" hidden onChange={(event) => read(event.currentTarget)} />
    </p>
  );
}

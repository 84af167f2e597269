import { t } from "../texts/index.ts";
import { changeLayout, layout } from "./layout.ts";

export function CompactSetting() {
  return (
    <label class="setting">
      <span>{t("compactRows")}</span>
      <input
        type="checkbox"
        checked={layout.value.isCompact}
        onChange={(event) => changeLayout({ isCompact: event.currentTarget.checked })}
      />
    </label>
  );
}

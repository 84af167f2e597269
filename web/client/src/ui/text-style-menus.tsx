/** The editor's menus for text colour and size. */
import type Squire from "squire-rte";
import { t } from "../texts/index.ts";
import { CommandMenu } from "./command-menu.tsx";
import { Icon } from "./icons.tsx";

/** Each has a contrast of at least 4.5 on white (WCAG 2.2, 1.4.3). */
const COLOURS = [
  ["colour.none", null],
  ["colour.red", "#c62828"],
  ["colour.green", "#2e7d32"],
  ["colour.blue", "#1565c0"],
  ["colour.purple", "#7b1fa2"],
  ["colour.grey", "#6b6b6b"],
] as const;

const SIZES = [
  ["textSize.small", "12px"],
  ["textSize.normal", null],
  ["textSize.large", "20px"],
  ["textSize.huge", "28px"],
] as const;

export function TextStyleMenus({ editor }: { editor: () => Squire | null }) {
  return (
    <>
      <CommandMenu
        class="icon-button"
        label={t("colour")}
        commands={COLOURS.map(([name, colour]) => [t(name), () => editor()?.setTextColor(colour).focus()])}
      >
        <Icon name="colour" />
      </CommandMenu>
      <CommandMenu
        class="icon-button"
        label={t("textSize")}
        commands={SIZES.map(([name, size]) => [t(name), () => editor()?.setFontSize(size).focus()])}
      >
        <Icon name="textSize" />
      </CommandMenu>
    </>
  );
}

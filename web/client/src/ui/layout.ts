/** Row height and pane widths, remembered in this browser. */
import { computed, signal } from "@preact/signals";
import { readStored, writeStored } from "../jmap/storage.ts";

export interface Layout {
  isCompact: boolean;
  /** Widths in pixels; null means the style sheet's. */
  side: number | null;
  list: number | null;
}

const KEY = "mailrook.layout";

export const layout = signal<Layout>({
  isCompact: false,
  side: null,
  list: null,
  ...readStored(localStorage, KEY, {}),
});

export const rowHeightPx = computed(() => (layout.value.isCompact ? 48 : 84));

export function changeLayout(change: Partial<Layout>): void {
  layout.value = { ...layout.value, ...change };
  writeStored(localStorage, KEY, layout.value);
}

export function isNarrow(): boolean {
  return matchMedia("(max-width: 760px)").matches;
}

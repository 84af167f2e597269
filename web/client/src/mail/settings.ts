/** Per-browser settings. */
import { effect, signal } from "@preact/signals";
import { readStored, writeStored } from "../jmap/storage.ts";
import type { SortOrder } from "./sort-order.ts";

export interface Settings {
  /** Language tag; null means the browser's language. */
  language: string | null;
  /** Locale of dates and numbers; null means the browser's. */
  formats: string | null;
  hasShortcuts: boolean;
  theme: "auto" | "light" | "dark";
  isByThread: boolean;
  /** Order of all folders. Those of outgoing mail read `from` as `to`. */
  order: SortOrder;
  hasNotifications: boolean;
  /** True if notifications also come while no tab is open. */
  hasWebPush: boolean;
  /** True if recent mail is cached in this browser for offline use. */
  keepsMail: boolean;
}

const KEY = "mailrook.settings";
const DEFAULTS: Settings = {
  language: null,
  formats: null,
  hasShortcuts: true,
  theme: "auto",
  isByThread: true,
  order: "newest",
  hasNotifications: false,
  hasWebPush: false,
  keepsMail: false,
};

export const settings = signal<Settings>({ ...DEFAULTS, ...readStored(localStorage, KEY, {}) });

effect(() => {
  document.documentElement.dataset.theme = settings.value.theme;
});

export function changeSettings(change: Partial<Settings>): void {
  settings.value = { ...settings.value, ...change };
  writeStored(localStorage, KEY, settings.value);
}

/** Chooses the language, and fetches its strings. English is built in, and fills the gaps of a translation. */
import { computed, effect } from "@preact/signals";
import { sleep } from "../jmap/http.ts";
import { settings } from "../mail/settings.ts";
import { en } from "./en.ts";
import { locale, translation } from "./index.ts";

/** Built file of each translation, by language tag; the build fills them in from `languages/`. */
declare const LANGUAGE_FILES: Record<string, string>;

const FILES = new Map(Object.entries(LANGUAGE_FILES));

export const LANGUAGES = ["en", ...FILES.keys()];

const RETRY_DELAY_MS = 2_000;

/** After an upgrade the file has another name, so retries cannot succeed for ever. */
const ATTEMPTS_MAX = 5;

const wanted = computed(() => {
  const tags = [settings.value.language ?? [], navigator.languages.flatMap((tag) => [tag, tag.split("-")[0]])].flat();
  return tags.find((tag) => tag && LANGUAGES.includes(tag)) ?? "en";
});

/** The browser's locale, with the month names of the language that the user has chosen, if any. */
function defaultLocale(chosen: string | null): string {
  try {
    const own = new Intl.Locale(navigator.language);
    return String(chosen ? new Intl.Locale(chosen, { region: own.maximize().region }) : own);
  } catch {
    // Some systems report a POSIX locale, such as `C`.
    return wanted.value;
  }
}

/** Name of a language in that language. */
export function languageName(tag: string): string {
  const name = new Intl.DisplayNames(tag, { type: "language" }).of(tag) ?? tag;
  return name.charAt(0).toLocaleUpperCase(tag) + name.slice(1);
}

async function load(tag: string): Promise<void> {
  const file = FILES.get(tag);
  for (let attempt = 0; attempt < ATTEMPTS_MAX && wanted.peek() === tag; attempt++) {
    try {
      const response = file ? await fetch(file) : null;
      if (response?.ok === false) throw new Error(response.statusText);
      const texts = { ...en, ...(await response?.json()) };
      if (wanted.peek() === tag) translation.value = { tag, texts };
      return;
    } catch {
      await sleep(RETRY_DELAY_MS);
    }
  }
}

/** Follows the user's choice from now on. Resolves once the first language is loaded, or has failed to load. */
export function followLanguage(): Promise<void> {
  effect(() => {
    locale.value = settings.value.formats ?? defaultLocale(settings.value.language);
  });
  return new Promise((resolve) => effect(() => void load(wanted.value).then(resolve)));
}

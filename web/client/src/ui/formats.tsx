/** The choice of regional formats for dates, times and numbers. */
import { useMemo } from "preact/hooks";
import { changeSettings, settings } from "../mail/settings.ts";
import { formatCount, formatDate, formatDay, language, mediumDate, t } from "../texts/index.ts";

/** Browsers cannot list their locales. One that is missing here still applies if it is the browser's own. */
const LOCALES = `ar-EG ar-MA ar-SA bg bn ca cs da de-AT de-CH de-DE el en-AU en-CA en-GB en-IE en-IN en-NZ en-US en-ZA
  es-AR es-ES es-MX et fa fi fr-BE fr-CA fr-CH fr-FR he hi hr hu id it ja ko lt lv ms nb nl-BE nl-NL pl pt-BR pt-PT ro ru
  sk sl sr sv sw th tr uk vi zh-CN zh-TW`.split(/\s+/);

function namedLocales(shownIn: string): { tag: string; name: string }[] {
  const names = new Intl.DisplayNames(shownIn, { type: "language", languageDisplay: "standard" });
  return Intl.DateTimeFormat.supportedLocalesOf(LOCALES)
    .map((tag) => ({ tag, name: names.of(tag) ?? tag }))
    .sort((one, other) => one.name.localeCompare(other.name, shownIn));
}

export function FormatsSetting() {
  const choices = useMemo(() => namedLocales(language.value), [language.value]);
  const example = new Date(new Date().getFullYear(), 11, 31, 18, 30);
  return (
    <label class="setting">
      <span>
        {t("formats")}
        <br />
        <small class="muted">
          {formatDate(example, { dateStyle: "short", timeStyle: "short" })} · {formatCount(12_345.6)}
        </small>
      </span>
      <select
        value={settings.value.formats ?? ""}
        onChange={(event) => changeSettings({ formats: event.currentTarget.value || null })}
      >
        <option value="">{t("themeAuto")}</option>
        {choices.map(({ tag, name }) => (
          <option key={tag} value={tag}>
            {name}
          </option>
        ))}
      </select>
    </label>
  );
}

/** Repeats a date field's value in the chosen format. A page cannot change the format of the field itself. */
export function TypedDate({ value }: { value: string }) {
  if (!settings.value.formats || !/^\d{4}-/.test(value) || Number.isNaN(Date.parse(value))) return null;
  return <small aria-hidden="true">{value.includes("T") ? mediumDate(value) : formatDay(value)}</small>;
}

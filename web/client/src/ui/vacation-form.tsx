/** Out-of-office settings. */

import type { VacationResponse } from "../jmap/types.ts";
import { htmlToText } from "../mail/html-to-text.ts";
import { endOfDay, firstDay, lastDay, startOfDay, vacationStatus } from "../mail/vacation.ts";
import { t } from "../texts/index.ts";
import { useApp } from "./context.ts";
import { TypedDate } from "./formats.tsx";
import { useVacationText } from "./reminders.tsx";
import { Checkbox, InvalidInput, SettingForm } from "./setting-form.tsx";
import { Group } from "./settings-group.tsx";

/** Without a bound, date fields accept six-digit years. */
const DAY_MAX = "9998-12-31";

function fieldsOf({ isEnabled, fromDate, toDate, subject, textBody, htmlBody }: VacationResponse) {
  return {
    isEnabled,
    first: fromDate ? firstDay(fromDate) : "",
    last: toDate ? lastDay(toDate) : "",
    subject: subject ?? "",
    text: textBody ?? (htmlBody ? htmlToText(new DOMParser().parseFromString(htmlBody, "text/html").body) : ""),
  };
}

type Fields = ReturnType<typeof fieldsOf>;

/** Unedited fields keep what the form cannot show: a time of day, or an HTML body. */
function vacationOf({ isEnabled, first, last, subject, text }: Fields, base: VacationResponse): VacationResponse {
  const before = fieldsOf(base);
  const { fromDate, toDate, textBody, htmlBody } = base;
  return {
    isEnabled,
    fromDate: first === before.first ? fromDate : first ? startOfDay(first) : null,
    toDate: last === before.last ? toDate : last ? endOfDay(last) : null,
    subject: subject.trim() || null,
    ...(text === before.text ? { textBody, htmlBody } : { textBody: text || null, htmlBody: null }),
  };
}

export function VacationForm() {
  const { filters } = useApp();
  const status = useVacationText();

  async function save(fields: Fields, base: VacationResponse) {
    if (fields.first && fields.last && fields.last < fields.first) throw new InvalidInput(t("vacationBackwards"));
    const vacation = vacationOf(fields, base);
    if (vacationStatus(vacation, Date.now()) === "ended") throw new InvalidInput(t("vacationInPast"));
    await filters.update("VacationResponse", vacation, base);
  }

  return (
    <Group title={t("vacation")}>
      {status && <p class="reminder">{status.text}</p>}
      <SettingForm label={t("vacation")} stored={filters.vacation} fieldsOf={fieldsOf} save={save}>
        {({ isEnabled, first, last, subject, text }, edit) => (
          <>
            <Checkbox label={t("vacationEnable")} checked={isEnabled} onChange={(isEnabled) => edit({ isEnabled })} />
            {!isEnabled && status && status.status !== "ended" && (
              <p class="warning" role="status">
                {t("vacationStillOn")}
              </p>
            )}
            {isEnabled && (
              <>
                <div class="field-pair">
                  <label>
                    {t("firstDay")}
                    <input
                      type="date"
                      max={DAY_MAX}
                      value={first}
                      onInput={(event) => edit({ first: event.currentTarget.value })}
                    />
                    <TypedDate value={first} />
                  </label>
                  <label>
                    {t("lastDay")}
                    <input
                      type="date"
                      max={DAY_MAX}
                      value={last}
                      onInput={(event) => edit({ last: event.currentTarget.value })}
                    />
                    <TypedDate value={last} />
                  </label>
                </div>
                <p class="hint">{t("vacationDaysHint", { zone: Intl.DateTimeFormat().resolvedOptions().timeZone })}</p>
                <label>
                  {t("subject")}
                  <input dir="auto" value={subject} onInput={(event) => edit({ subject: event.currentTarget.value })} />
                </label>
                <label>
                  {t("body")}
                  <textarea
                    rows={5}
                    dir="auto"
                    required
                    value={text}
                    onInput={(event) => edit({ text: event.currentTarget.value })}
                  />
                </label>
                <p class="hint">{t("vacationHint")}</p>
              </>
            )}
          </>
        )}
      </SettingForm>
    </Group>
  );
}

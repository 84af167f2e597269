/** Forwarding settings. */
import type { Forwarding } from "../jmap/types.ts";
import { isAddress, parseAddresses, withoutDuplicates } from "../mail/addresses.ts";
import { t } from "../texts/index.ts";
import { useApp } from "./context.ts";
import { useBlockedForwardingText } from "./reminders.tsx";
import { Checkbox, InvalidInput, SettingForm } from "./setting-form.tsx";
import { Group } from "./settings-group.tsx";

function fieldsOf({ targets, removedTargets, keepCopy }: Forwarding) {
  const isEnabled = targets.length + removedTargets.length > 0;
  // New forwarding keeps a copy by default, so that a mistyped address loses no mail.
  return { isEnabled, addresses: targets.join(", "), keepCopy: keepCopy || !isEnabled };
}

export function ForwardingForm() {
  const { filters } = useApp();
  const { mayForwardToRemote, maxForwardingTargets: max } = filters.limits;
  const blocked = useBlockedForwardingText();

  async function save({ isEnabled, addresses, keepCopy }: ReturnType<typeof fieldsOf>, base: Forwarding) {
    const targets = isEnabled ? withoutDuplicates(parseAddresses(addresses)).map(({ email }) => email) : [];
    const invalid = targets.find((target) => !isAddress(target));
    if (invalid) throw new InvalidInput(t("invalidAddress", { address: invalid }));
    if (isEnabled && targets.length === 0) throw new InvalidInput(t("noRecipients"));
    if (targets.length > max) throw new InvalidInput(t("tooManyTargets", { max }));
    await filters.update("Forwarding", { targets, removedTargets: [], keepCopy }, base);
  }

  return (
    <Group title={t("forwarding")}>
      {blocked && <p class="reminder warning">{blocked}</p>}
      <SettingForm label={t("forwarding")} stored={filters.forwarding} fieldsOf={fieldsOf} save={save}>
        {({ isEnabled, addresses, keepCopy }, edit) => (
          <>
            <Checkbox label={t("forwardingEnable")} checked={isEnabled} onChange={(isEnabled) => edit({ isEnabled })} />
            {!isEnabled && Boolean(filters.forwarding.value?.targets.length) && (
              <p class="warning" role="status">
                {t("forwardingStillOn")}
              </p>
            )}
            {isEnabled && (
              <>
                <label>
                  {t("forwardingTargets")}
                  <input
                    inputmode="email"
                    autocapitalize="none"
                    spellcheck={false}
                    dir="ltr"
                    required
                    value={addresses}
                    onInput={(event) => edit({ addresses: event.currentTarget.value })}
                  />
                </label>
                {!mayForwardToRemote && <p class="hint">{t("localTargetsOnly")}</p>}
                <Checkbox label={t("keepCopy")} checked={keepCopy} onChange={(keepCopy) => edit({ keepCopy })} />
                {!keepCopy && <p class="hint">{t("noCopyHint")}</p>}
              </>
            )}
          </>
        )}
      </SettingForm>
    </Group>
  );
}

/** The question before a setting that needs a lasting session. */
import type { App } from "../app.ts";
import { isTemporary, staySignedIn } from "../session/lifetime.ts";
import { t } from "../texts/index.ts";

/** Resolves to true if the setting may follow its checkbox. Otherwise it clears the box. */
export async function mayChangeLasting(app: App, box: HTMLInputElement): Promise<boolean> {
  if (!box.checked || !isTemporary) return true;
  if (await app.confirm(t("staySignedIn"), t("needsStaying")))
    await staySignedIn().catch((error) => app.reportFailure(error));
  box.checked = !isTemporary;
  return box.checked;
}

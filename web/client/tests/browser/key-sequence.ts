import type { Page } from "playwright-core";

/** Types a shortcut such as `g i`. The page's clock stands still, so that the time for the second key cannot run out. */
export async function typeSequence(page: Page, keys: string): Promise<void> {
  const original = await page.evaluateHandle(() => {
    const { now } = Date;
    const stopped = now();
    Date.now = () => stopped;
    return { now };
  });
  await page.keyboard.type(keys);
  await original.evaluate(({ now }) => {
    Date.now = now;
  });
}

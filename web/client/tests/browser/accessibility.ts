import assert from "node:assert/strict";
import axe from "axe-core";
import type { Page } from "playwright-core";

/** Asserts that axe-core finds nothing in `selector`, or else in the page. Messages' frames are the senders' work. */
export async function expectAccessible(page: Page, selector = "html"): Promise<void> {
  await page.locator(selector).first().waitFor({ state: "attached" });
  if (!(await page.evaluate(() => "axe" in window))) await page.evaluate(axe.source);
  const found = await page.evaluate(async (selector) => {
    const context = { include: [[selector]], exclude: [["iframe"]] };
    // All rules still run, but axe-core does not describe each element that passes.
    const { violations } = await (window as unknown as { axe: typeof axe }).axe.run(context, {
      resultTypes: ["violations"],
    });
    return violations.map(({ id, nodes }) => `${id}: ${nodes[0]?.html}`);
  }, selector);
  assert.deepEqual(found, []);
}

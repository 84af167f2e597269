import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import type axe from "axe-core";
import type { Page } from "playwright-core";

/** Rules of axe-core whose results depend on colours. */
const COLOUR_RULES = ["color-contrast", "link-in-text-block"];

const minifiedAxe = () => readFileSync(createRequire(import.meta.url).resolve("axe-core/axe.min.js"), "utf8");

/** Asserts that axe-core finds nothing in `selector`, or else in the page. Messages' frames are the senders' work. */
export async function expectAccessible(page: Page, selector = "html"): Promise<void> {
  assert.deepEqual(await findViolations(page, selector, {}), []);
}

/** Checks the page in the dark theme and then in the light one. They differ only in their colours. */
export async function expectAccessibleInBothThemes(page: Page): Promise<void> {
  await page.emulateMedia({ colorScheme: "dark" });
  assert.deepEqual(await findViolations(page, "html", { runOnly: COLOUR_RULES }), []);
  await page.emulateMedia({ colorScheme: "light" });
  await expectAccessible(page);
}

async function findViolations(page: Page, selector: string, options: axe.RunOptions): Promise<string[]> {
  await page.locator(selector).first().waitFor({ state: "attached" });
  if (!(await page.evaluate(() => "axe" in window))) await page.evaluate(minifiedAxe());
  return page.evaluate(
    async ({ selector, options }) => {
      const context = { include: [[selector]], exclude: [["iframe"]] };
      // All rules still run, but axe-core does not describe each element that passes.
      const { violations } = await (window as unknown as { axe: typeof axe }).axe.run(context, {
        ...options,
        resultTypes: ["violations"],
      });
      return violations.map(({ id, nodes }) => `${id}: ${nodes[0]?.html}`);
    },
    { selector, options },
  );
}

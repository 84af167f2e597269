/** Times as the user sees them, taken in the page: from a key to the first frame that shows its result. */
import type { Page } from "playwright-core";

/** Something on the screen: an element, in the page or in the frame of a message, perhaps with a text. */
export interface Sight {
  selector: string;
  text?: string;
}

const TIMEOUT_MS = 30_000;

/** Runs in the page. Resolves to the time at which the frame with that sight has been drawn. */
function whenShown({ selector, text = "", timeoutMs }: Sight & { timeoutMs: number }): Promise<number> {
  const hasText = (element: Element) => {
    const frames = [...element.querySelectorAll("iframe")].map((frame) => frame.contentDocument?.body);
    return [element, ...frames].some((part) => part?.textContent?.includes(text));
  };
  const until = performance.now() + timeoutMs;
  return new Promise((resolve, reject) => {
    const look = () => {
      // A task that is begun in a frame's callback runs when the frame is drawn.
      if ([...document.querySelectorAll(selector)].some(hasText)) setTimeout(() => resolve(performance.now()));
      else if (performance.now() > until) reject(new Error(`never shown: ${selector} ${text}`));
      else requestAnimationFrame(look);
    };
    requestAnimationFrame(look);
  });
}

/** Time from a key to a sight. */
export async function timeOfKey(page: Page, key: string, sight: Sight): Promise<number> {
  const pressed = await page.evaluateHandle(() => {
    const pressed = { at: 0 };
    addEventListener("keydown", (event) => (pressed.at = event.timeStamp), { once: true, capture: true });
    return pressed;
  });
  const shown = page.evaluate(whenShown, { ...sight, timeoutMs: TIMEOUT_MS });
  await page.keyboard.press(key);
  return (await shown) - (await pressed.evaluate(({ at }) => at));
}

/** Time from the beginning of something that happens elsewhere to a sight. */
export async function timeOfEvent(page: Page, begin: () => Promise<unknown>, sight: Sight): Promise<number> {
  const begun = await page.evaluate(() => performance.now());
  const [shown] = await Promise.all([page.evaluate(whenShown, { ...sight, timeoutMs: TIMEOUT_MS }), begin()]);
  return shown - begun;
}

/** Time from a change of the URL's fragment to a sight. */
export function timeOfRoute(page: Page, hash: string, sight: Sight): Promise<number> {
  return page.evaluate(`(async () => {
    const begun = performance.now();
    location.hash = ${JSON.stringify(hash)};
    await new Promise((resolve) => addEventListener("hashchange", () => setTimeout(resolve), { once: true }));
    return (await (${whenShown})(${JSON.stringify({ ...sight, timeoutMs: TIMEOUT_MS })})) - begun;
  })()`);
}

/** Time from the beginning of a visit, before its connection, to a sight. */
export async function timeOfVisit(page: Page, address: string, sight: Sight): Promise<number> {
  await page.addInitScript(`window.shown = (${whenShown})(${JSON.stringify({ ...sight, timeoutMs: TIMEOUT_MS })})`);
  await page.goto(address, { waitUntil: "commit" });
  return page.evaluate("window.shown");
}

export interface Scrolling {
  frames: number;
  /** Frames in which a row in view was not there yet. */
  blankFrames: number;
  rowsMax: number;
}

/** Scrolls the list steadily. */
export function scroll(page: Page, pixelsPerSecond: number, seconds: number): Promise<Scrolling> {
  return page.locator(".list-scroller").evaluate(
    async (list, [speed = 0, duration = 0]) => {
      const result = { frames: 0, blankFrames: 0, rowsMax: 0 };
      const [begun, top, view] = [performance.now(), list.scrollTop, list.getBoundingClientRect()];
      for (let time = 0; time < duration; time = (performance.now() - begun) / 1_000) {
        list.scrollTop = top + time * speed;
        await new Promise(requestAnimationFrame);
        const rows = [...list.querySelectorAll(".row:not(.placeholder)")].map((row) => row.getBoundingClientRect());
        const covered = rows.map((row) => Math.max(0, Math.min(row.bottom, view.bottom) - Math.max(row.top, view.top)));
        result.frames += 1;
        if (covered.reduce((sum, height) => sum + height, 0) < view.height - 2) result.blankFrames += 1;
        result.rowsMax = Math.max(result.rowsMax, list.querySelectorAll(".row").length);
      }
      return result;
    },
    [pixelsPerSecond, seconds],
  );
}

/** `./mailrook-dev bench webmail [MESSAGES]`: what a person notices of the webmail, in Chromium against a cluster. */
import { cpus } from "node:os";
import { gzipSync } from "node:zlib";
import type { BrowserContext, Page } from "playwright-core";
import { sleep } from "../../src/jmap/http.ts";
import { launchChromium } from "../server/chromium.ts";
import { type Account, Cluster } from "../server/cluster.ts";
import { CONVERSATION_LENGTH, fillInbox, RARE_WORD } from "./inbox.ts";
import { scroll, timeOfEvent, timeOfKey, timeOfVisit } from "./stopwatch.ts";

const MESSAGES = Number(process.argv[2] ?? 100_000);
const ROUNDS = 5;
const FIRST_ROWS = { selector: ".row time" };
/** Time between two steps, as a quick reader takes it. */
const PAUSE_MS = 300;

const cluster = await Cluster.start(process.env.MAILROOK_BIN ?? "mailrook", { backs: 3, fronts: 2 }, 1);
// Service workers refuse a certificate that only a context was told to accept.
const browser = await launchChromium("--ignore-certificate-errors");
const [user] = cluster.accounts as [Account];
let cookies: Awaited<ReturnType<BrowserContext["cookies"]>> = [];

function report(what: string, result: string): void {
  console.log(`| ${what} | ${result} |`);
}

/** Reports the median of some rounds, with the lowest and the highest. */
async function measure(what: string, step: (round: number) => Promise<number>, rounds = ROUNDS): Promise<void> {
  const times: number[] = [];
  for (let round = 0; round < rounds; round += 1) {
    times.push(Math.round(await step(round)));
    await sleep(PAUSE_MS);
  }
  times.sort((a, b) => a - b);
  report(what, `${times[rounds >> 1]} ms${rounds > 1 ? ` (${times[0]}–${times.at(-1)})` : ""}`);
}

/** Page of a browser that has nothing but its cookie. */
async function newPage(): Promise<Page> {
  const context = await browser.newContext({ locale: "en-GB", viewport: { width: 1300, height: 800 } });
  await context.addCookies(cookies);
  const page = await context.newPage();
  await sleep(1_000);
  return page;
}

async function visit(): Promise<number> {
  const page = await newPage();
  const time = await timeOfVisit(page, cluster.address, FIRST_ROWS);
  await page.context().close();
  return time;
}

async function openInbox(): Promise<Page> {
  const page = await newPage();
  await timeOfVisit(page, cluster.address, FIRST_ROWS);
  await sleep(2_000);
  return page;
}

async function signIn(): Promise<void> {
  const page = await newPage();
  await page.goto(cluster.address);
  await page.getByLabel("Email address").fill(user.user);
  await page.getByLabel("Password").fill(user.password);
  await page.keyboard.press("Enter");
  await page.locator(FIRST_ROWS.selector).first().waitFor();
  cookies = await page.context().cookies();
  await page.context().close();
}

async function measureSizes(): Promise<void> {
  const page = await openInbox();
  await page.keyboard.press("c");
  await page.locator(".editor").waitFor();
  const files = await page.evaluate(() => {
    const paths = performance.getEntriesByType("resource").map(({ name }) => new URL(name).pathname);
    const wanted = new Set(["/", ...paths.filter((path) => path.endsWith(".js"))]);
    return Promise.all([...wanted].map(async (path) => ({ path, text: await (await fetch(path)).text() })));
  });
  const size = (some: typeof files) =>
    `${Math.round(some.reduce((sum, { text }) => sum + gzipSync(text).length, 0) / 1_000)} KB`;
  const isFirst = ({ path }: { path: string }) => files[0]?.text.includes(path.slice(1));
  report("download until the list shows, by gzip", size(files.filter(isFirst)));
  report("the same with reading and the editor", size(files));
  await page.context().close();
}

async function measureList(): Promise<void> {
  await measure("first rows, in a browser with an empty cache", visit);
  // Browsers reach the first of the two again when the second has died, too.
  const restartFronts = () => cluster.killFront().then(() => cluster.killFront());
  await measure("the same at a front end that has just started", () => restartFronts().then(visit));
  const known = await openInbox();
  await known.goto("about:blank");
  await measure("a browser that was here before, at a front end that has just started", async () => {
    await restartFronts();
    const again = await known.context().newPage();
    await sleep(1_000);
    return timeOfVisit(again, cluster.address, FIRST_ROWS).finally(() => again.close());
  });
  await known.context().close();
  const page = await openInbox();
  const { frames, blankFrames, rowsMax } = await scroll(page, 3_000, 10);
  report(
    "scrolling 3,000 pixels a second",
    `${blankFrames} of ${frames} frames have a blank; ${rowsMax} rows in the page`,
  );
  await measure("a jump far into the list", async (round) => {
    const row = Math.floor((MESSAGES * (round + 1)) / (ROUNDS + 2));
    const list = page.locator(".list-scroller");
    const jump = () => list.evaluate((list, top) => list.scrollTo(0, top), row * 84);
    return timeOfEvent(page, jump, { selector: `.row[aria-posinset="${row + 2}"]` });
  });
  await page.context().close();
}

async function measureReading(): Promise<void> {
  const opened = (number: number) => ({ selector: ".message-body", text: `Text ${number}.` });
  await measure(`a conversation of ${CONVERSATION_LENGTH} messages opens`, async () => {
    const page = await openInbox();
    const time = await timeOfKey(page, "j", opened(MESSAGES - 1));
    await page.context().close();
    return time;
  });
  const page = await openInbox();
  await timeOfKey(page, "j", opened(MESSAGES - 1));
  await sleep(PAUSE_MS);
  const newest = MESSAGES - CONVERSATION_LENGTH - 1;
  await measure("next message; each third is HTML", (round) => timeOfKey(page, "j", opened(newest - round)), 21);
  const undone = { selector: ".notice", text: "Undone" };
  const change = async (key: string, text: string) => {
    const time = await timeOfKey(page, key, { selector: ".notice", text });
    await sleep(PAUSE_MS);
    await timeOfKey(page, "z", undone);
    return time;
  };
  await measure("archive shows", () => change("e", "Archived"));
  await measure("delete shows", () => change("#", "Moved to trash"));
  await measure("move shows", async () => {
    await page.keyboard.press("v");
    await page.getByRole("combobox", { name: "Move to…" }).fill("archive");
    return change("Enter", "Moved to");
  });
  await measure("a star shows", async () => {
    const time = await timeOfKey(page, "s", { selector: ".toolbar .starred" });
    await page.keyboard.press("s");
    return time;
  });
  await page.keyboard.press("e");
  await measure("undo is offered for", () => timeOfEvent(page, async () => {}, { selector: ".notice-place:empty" }), 1);
  await page.context().close();
}

async function measureSearch(): Promise<void> {
  const page = await openInbox();
  const search = async (query: string, selector: string) => {
    await page.getByRole("link", { name: "Drafts" }).click();
    await page.locator(".list-scroller .empty").waitFor();
    await page.getByRole("searchbox").fill(query);
    return timeOfKey(page, "Enter", { selector });
  };
  await measure("search `from:`, 1 in 200 found", (round) => search(`from:sender${101 + round}@`, ".row time"));
  await measure("search for a word, 1 in 1,000 found, with marks", (round) =>
    search(`${RARE_WORD} before:${2100 + round}-01`, ".row mark"),
  );
  await page.context().close();
}

async function measureWriting(): Promise<void> {
  await cluster.addMessage(user, "sent", { subject: "Hello", to: [{ email: "beatrice@example.net" }] });
  const page = await openInbox();
  await measure("the editor opens", () => timeOfKey(page, "c", { selector: ".editor" }), 1);
  const to = page.getByRole("combobox", { name: "To", exact: true });
  await measure("a recipient is offered from mail sent", async () => {
    await to.fill("");
    return timeOfKey(page, "b", { selector: ".offers", text: "beatrice" });
  });
  await page.locator(".editor").click();
  await measure("a draft is saved, after the last key", async () => {
    await page.keyboard.type("Dear Beatrice");
    return timeOfKey(page, ",", { selector: ".composer", text: "Saved" });
  });
  await page.context().close();
}

async function measurePush(): Promise<void> {
  const page = await openInbox();
  let count = 0;
  const news = async (before: () => void = () => {}) => {
    const subject = `News ${++count}`;
    const happen = () => {
      before();
      return cluster.addMessage(user, "inbox", { subject });
    };
    return timeOfEvent(page, happen, { selector: ".row-subject", text: subject });
  };
  await measure("new mail shows, from the begin of its delivery", () => news());
  for (const [what, kill] of [
    ["the browser's front end", () => cluster.killFront()],
    ["a back end, each in turn,", () => cluster.killBack()],
  ] as const) {
    const step = async () => {
      let returned: Promise<void> | undefined;
      const time = await news(() => (returned = kill()));
      await returned;
      await sleep(3_000);
      return time;
    };
    await measure(`the same if ${what} is killed at that moment`, step, 6);
  }
  await page.keyboard.press("j");
  await page.locator(".answers").waitFor();
  await measure("a line tells that the front end is silent", async () => {
    await page.locator(".waiting:empty").waitFor({ state: "attached" });
    const resume = cluster.pauseFront();
    return timeOfKey(page, "s", { selector: ".waiting:not(:empty)" }).finally(resume);
  });
  await page.context().close();
}

async function measureOffline(): Promise<void> {
  const page = await newPage();
  await page.addInitScript(() => localStorage.setItem("mailrook.settings", '{"keepsMail":true}'));
  await timeOfVisit(page, cluster.address, FIRST_ROWS);
  await sleep(10_000);
  await page.context().setOffline(true);
  let rows = "";
  await measure("first rows without a network", async () => {
    const other = await page.context().newPage();
    const time = await timeOfVisit(other, cluster.address, FIRST_ROWS);
    rows = (await other.locator(".row").first().getAttribute("aria-setsize")) ?? "";
    await other.close();
    return time;
  });
  report("conversations that can be read then", rows);
  await page.context().close();
}

/** Empties the inbox, so it runs last. */
async function measureWholeFolder(): Promise<void> {
  const page = await openInbox();
  await page.keyboard.press("*");
  await measure("selecting the whole inbox shows", () => timeOfKey(page, "a", { selector: ".selection-bar" }), 1);
  const tasks = await page.evaluateHandle(() => {
    const tasks: number[] = [];
    const observer = new PerformanceObserver((list) => tasks.push(...list.getEntries().map((task) => task.duration)));
    observer.observe({ type: "longtask" });
    return tasks;
  });
  const begun = performance.now();
  await measure("archiving it shows", () => timeOfKey(page, "e", { selector: ".list-scroller .empty" }), 1);
  await page.locator(".notice").getByText("Archived").waitFor({ timeout: 600_000 });
  report("the server has moved all of it", `${((performance.now() - begun) / 1_000).toFixed(1)} s`);
  const longest = Math.round(Math.max(0, ...(await tasks.jsonValue())));
  // Browsers report only tasks of 50 ms or more.
  report("longest task of the page meanwhile", longest ? `${longest} ms` : "under 50 ms");
  await page.context().close();
}

try {
  await fillInbox(cluster.imapsPort, user, MESSAGES);
  await signIn();
  console.log(`${cpus()[0]?.model}, ${cpus().length} cores; Chromium ${browser.version()}; ${MESSAGES} messages\n`);
  console.log("| what | median (lowest–highest) |\n|---|---|");
  const parts = [measureSizes, measureList, measureReading, measureSearch, measureWriting, measurePush, measureOffline];
  for (const part of [...parts, measureWholeFolder]) await part();
} finally {
  await browser.close();
  await cluster.stop();
}

/**
 * `./mailrook-dev bench console [ACCOUNTS QUEUED [SECONDS]]`: time to the first rows of each page at two sizes of a
 * site, and the CPU time that an open console costs. Loading ends after SECONDS, at the size that it has reached.
 */
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { cpus } from "node:os";
import { sleep } from "../../src/jmap/http.ts";
import { ConsoleFixture } from "../server/console.ts";
import { accountAddress, DOMAIN, Site } from "./site.ts";
import { timeOfRoute } from "./stopwatch.ts";

const BASE_SIZE = 1_000;
const ROUNDS = 5;
/** Clock ticks per second in /proc (USER_HZ). */
const TICKS = 100;
const CPU_WINDOW_MS = 10_000;
const CPU_ROUNDS = 2;
const SETTLE_MS = 3_000;
/** A node builds its table indexes 60 s after it starts, in one pass on a small site. Later writes maintain them. */
const TABLE_INDEX_MS = 70_000;

const [ACCOUNTS = 1_000_000, QUEUED = 100_000, LOAD_SECONDS = Number.POSITIVE_INFINITY] = process.argv
  .slice(2)
  .map(Number);
assert.ok(
  ACCOUNTS >= BASE_SIZE && QUEUED >= BASE_SIZE && LOAD_SECONDS > 0,
  `usage: bench console [ACCOUNTS QUEUED [SECONDS]], with sizes of at least ${BASE_SIZE}`,
);

const FAILED = ".bad > .load-error";
const ROWS = "main tbody tr";
/** For pages that have no table, or an empty one. */
const LOADED = "main:has(h1):not(:has(.loading))";

/** Routes, each with the selector of its first data. A search has the same matches at both sizes. */
const PAGES = {
  overview: LOADED,
  cluster: LOADED,
  graphs: LOADED,
  accounts: ROWS,
  "accounts?q=user999@": ROWS,
  "accounts?order=fullest": ROWS,
  [`accounts/${accountAddress(1)}`]: LOADED,
  aliases: ROWS,
  domains: ROWS,
  [`domains/${DOMAIN}`]: ".dns-record",
  connections: LOADED,
  "trace?q=to7@remote7.test": LOADED,
  queue: ROWS,
  "queue/jobs": ROWS,
  "queue/jobs?to=remote7.test": ROWS,
  "queue/jobs?state=held": ROWS,
  rules: ROWS,
  policies: LOADED,
  migrations: LOADED,
  administrators: ROWS,
  audit: ROWS,
};

const row = (...cells: string[]) => console.log(`| ${cells.join(" | ")} |`);

function heading(...cells: string[]): void {
  console.log();
  row(...cells);
  row(...cells.map(() => "---"));
}

async function withConsole(nodes: number, run: (fixture: ConsoleFixture) => Promise<void>): Promise<void> {
  const cleanups: (() => unknown)[] = [];
  try {
    const scope = { after: (cleanup: () => unknown) => cleanups.push(cleanup) };
    await run(await ConsoleFixture.start(scope, process.env.MAILROOK_BIN ?? "mailrook", nodes));
  } finally {
    for (const cleanup of cleanups) await cleanup();
  }
}

/** Returns the median time of a page, or NaN if it fails. */
async function timeOfPage({ page }: ConsoleFixture, route: string, selector: string): Promise<number> {
  const times: number[] = [];
  const responses: Promise<unknown>[] = [];
  page.on("request", (request) => responses.push(request.response()));
  try {
    for (let round = 0; round < ROUNDS; round += 1) {
      await timeOfRoute(page, "#/none", { selector: "main", text: "Page not found" });
      // Requests that follow the first rows must not slow the next round down.
      await Promise.all(responses);
      times.push(await timeOfRoute(page, `#/${route}`, { selector: `${selector}, ${FAILED}` }));
      assert.doesNotMatch(await page.title(), /Page not found/);
      assert.deepEqual(await page.locator(FAILED).allInnerTexts(), []);
    }
    await Promise.all(responses);
    return times.sort((a, b) => a - b)[ROUNDS >> 1] ?? Number.NaN;
  } catch (error) {
    console.error(`${route}: ${error}`);
    process.exitCode = 1;
    return Number.NaN;
  } finally {
    page.removeAllListeners("request");
  }
}

async function grow(site: Site, accounts: number, queued: number, seconds = Number.POSITIVE_INFINITY): Promise<string> {
  const begun = Date.now();
  await site.queueMail(queued, begun + (seconds * 1000) / 2);
  await site.addAccounts(accounts, begun + seconds * 1000);
  const size = `${site.accounts.toLocaleString("en")} accounts, ${site.queued.toLocaleString("en")} queued`;
  console.error(`Loaded ${size} in ${Math.round((Date.now() - begun) / 1000)} s`);
  await sleep(SETTLE_MS);
  return size;
}

async function compareSizes(fixture: ConsoleFixture): Promise<void> {
  const indexed = sleep(TABLE_INDEX_MS);
  const site = await Site.prepare(fixture.cluster);
  const small = await grow(site, BASE_SIZE, BASE_SIZE);
  await indexed;
  const pages = [];
  for (const [route, selector] of Object.entries(PAGES)) {
    pages.push({ route, selector, before: await timeOfPage(fixture, route, selector) });
  }
  heading("first rows", small, await grow(site, ACCOUNTS, QUEUED, LOAD_SECONDS), "ratio");
  for (const { route, selector, before } of pages) {
    const after = await timeOfPage(fixture, route, selector);
    row(`\`${route}\``, `${before.toFixed()} ms`, `${after.toFixed()} ms`, `${(after / before).toFixed(2)}×`);
  }
}

function cpuSeconds(pid: number): number {
  // proc(5): utime and stime are fields 14 and 15.
  const fields = readFileSync(`/proc/${pid}/stat`, "utf8")
    .replace(/^.*\) /s, "")
    .split(" ");
  return (Number(fields[11]) + Number(fields[12])) / TICKS;
}

/** Alternates between a closed console and an open overview, so that periodic work falls on both. */
async function compareCpu(fixture: ConsoleFixture, site: string): Promise<void> {
  const nodes = fixture.cluster.nodes.map(({ pid }) => ({ pid, closed: 0, open: 0 }));
  const measure = async (state: "closed" | "open") => {
    for (const node of nodes) node[state] -= cpuSeconds(node.pid);
    await sleep(CPU_WINDOW_MS);
    for (const node of nodes) node[state] += cpuSeconds(node.pid);
  };
  await sleep(CPU_WINDOW_MS);
  for (let round = 0; round < CPU_ROUNDS; round += 1) {
    await fixture.page.goto("about:blank");
    await measure("closed");
    await fixture.page.goto(fixture.address);
    await fixture.signInWithToken(fixture.cluster.adminToken);
    await fixture.open("overview");
    await measure("open");
  }
  const percent = (seconds: number) => `${((100 * seconds * 1000) / (CPU_ROUNDS * CPU_WINDOW_MS)).toFixed(2)} %`;
  heading(`share of a core, ${site}`, "no console", "overview open", "difference");
  for (const [index, { closed, open }] of nodes.entries()) {
    row(index === 0 ? "node that serves the console" : "other node", ...[closed, open, open - closed].map(percent));
  }
}

console.log(`${cpus()[0]?.model}, ${cpus().length} cores; medians of ${ROUNDS}`);
await withConsole(1, async (fixture) => {
  await compareSizes(fixture);
  await compareCpu(fixture, "the large node");
});
await withConsole(3, (fixture) => compareCpu(fixture, "three empty nodes"));

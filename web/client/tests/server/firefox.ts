/**
 * Debian's Firefox, driven over WebDriver BiDi: Playwright's own protocol needs a patched build.
 * Playwright 1.65 and 1.66 send `emulation.setMediaFeaturesOverride`, which Firefox ESR 153 lacks.
 */
import { mkdirSync, mkdtempSync, readdirSync, rmSync, statSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { type Browser, firefox } from "playwright-core";
import { sleep } from "../../src/jmap/http.ts";

/** Background services that Playwright leaves on. Without DNS, pages must be addressed as 127.0.0.1. */
const QUIET = {
  "app.normandy.enabled": false,
  "browser.region.update.enabled": false,
  "dom.push.connection.enabled": false,
  "extensions.systemAddon.update.enabled": false,
  "network.captive-portal-service.enabled": false,
  "network.dns.disabled": true,
  "network.trr.mode": 5,
  "toolkit.telemetry.unified": false,
};

const DOWNLOAD_MS_MAX = 60_000;

export interface Firefox {
  browser: Browser;
  /** Resolves with the path of the next file that is saved. Playwright misses Firefox's events for `blob:` links. */
  nextDownload: () => Promise<string>;
  close: () => Promise<void>;
}

async function nextFile(folder: string): Promise<string> {
  const known = readdirSync(folder);
  for (const deadline = Date.now() + DOWNLOAD_MS_MAX; Date.now() < deadline; await sleep(100)) {
    // Until it is complete, a download is a `.part` file beside an empty placeholder.
    const paths = readdirSync(folder).flatMap((name) => (known.includes(name) ? [] : join(folder, name)));
    const saved = paths.find((path) => !path.endsWith(".part") && statSync(path, { throwIfNoEntry: false })?.size);
    if (saved) return saved;
  }
  throw new Error("Firefox has saved no file");
}

/** `FIREFOX` names another binary than Debian's. */
export async function launchFirefox(): Promise<Firefox> {
  const executablePath = process.env.FIREFOX ?? "/usr/bin/firefox-esr";
  // Firefox refuses to run as root if the home directory is another user's, as in a container on GitHub.
  const home = mkdtempSync(join(tmpdir(), "mailrook-firefox-"));
  const downloadsPath = join(home, "downloads");
  mkdirSync(downloadsPath);
  const browser = await firefox.launch({
    channel: "moz-firefox",
    executablePath,
    downloadsPath,
    env: { ...process.env, HOME: home },
    firefoxUserPrefs: QUIET,
  });
  return {
    browser,
    nextDownload: () => nextFile(downloadsPath),
    close: () => browser.close().finally(() => rmSync(home, { recursive: true, force: true })),
  };
}

/** Starts Debian's Chromium for tests and benchmarks, or the binary that `CHROMIUM` names. */
import { type Browser, type BrowserContext, chromium } from "playwright-core";

const QUIET = ["--disable-gpu", "--disable-quic", "--disable-background-networking", "--disable-component-update"];

function launch(program: string, args: string[]): Promise<Browser> {
  return chromium.launch({ executablePath: process.env.CHROMIUM ?? program, args: [...QUIET, ...args] });
}

/** Starts the complete browser. Only it has notifications and checks whether a web app can be installed. */
export function launchFullChromium(...args: string[]): Promise<Browser> {
  return launch("/usr/bin/chromium", args);
}

/** Starts the headless shell, which has the same engine and needs half the CPU time. Long runs use the complete browser. */
export function launchChromium(...args: string[]): Promise<Browser> {
  return process.env.MAILROOK_LONG ? launchFullChromium(...args) : launch("/usr/bin/chromium-headless-shell", args);
}

/** Starts the complete browser with a profile on disk. Only it keeps a history and session files. */
export function launchWithProfile(profile: string): Promise<BrowserContext> {
  const executablePath = process.env.CHROMIUM ?? "/usr/bin/chromium";
  const viewport = { width: 1440, height: 900 };
  return chromium.launchPersistentContext(profile, { executablePath, args: QUIET, locale: "en-GB", viewport });
}

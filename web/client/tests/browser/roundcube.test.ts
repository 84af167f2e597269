/** Debian's Roundcube in Chromium, against the real program: a filter made there acts on the next message. */
import assert from "node:assert/strict";
import { type ChildProcess, execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtemp, rm, symlink, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";
import type { Readable } from "node:stream";
import { after, test } from "node:test";
import { promisify } from "node:util";
import { launchChromium } from "../server/chromium.ts";
import { serverEnvironment } from "../server/cluster.ts";

const program = process.env.MAILROOK_BIN;
const skip = !program && "MAILROOK_BIN names no program";
const run = promisify(execFile);

/** Output of `mailrook dev --json`. */
interface Ready {
  ca: string;
  config: [string];
  accounts: [{ user: string; password: string }];
  nodes: [{ ports: { imaps: number; lmtp: number; managesieve: number } }];
}

const children: ChildProcess[] = [];
const folder = await mkdtemp(join(tmpdir(), "mailrook-roundcube-"));

after(async () => {
  for (const child of children) if (child.kill()) await once(child, "exit");
  await rm(folder, { recursive: true });
});

/** Waits for a line of a process that is stopped after the test. */
async function lineOf(child: ChildProcess, output: Readable, pattern: RegExp): Promise<string> {
  children.push(child);
  return new Promise((resolve, reject) => {
    createInterface(output).on("line", (line) => {
      const found = pattern.exec(line);
      if (found) resolve(found[0]);
    });
    child.on("error", reject).on("exit", (code) => reject(new Error(`${child.spawnfile} has ended with ${code}`)));
  });
}

/** Serves Roundcube with its own configuration and database, and returns its address. */
async function startRoundcube({ ca, nodes: [{ ports }] }: Ready): Promise<string> {
  for (const name of ["defaults.inc.php", "mimetypes.php"]) {
    await symlink(join("/etc/roundcube", name), join(folder, name));
  }
  const config = `<?php
    $config['db_dsnw'] = 'sqlite:///${folder}/roundcube.db';
    $config['log_dir'] = $config['temp_dir'] = '${folder}';
    $config['des_key'] = 'only for this one test..';
    $config['plugins'] = ['managesieve'];
    $config['imap_host'] = 'ssl://localhost:${ports.imaps}';
    $config['managesieve_host'] = 'tls://localhost:${ports.managesieve}';
    $config['imap_conn_options'] = $config['managesieve_conn_options'] = ['ssl' => ['cafile' => '${ca}']];`;
  await writeFile(join(folder, "config.inc.php"), config);
  const php = spawn("php", ["-S", "127.0.0.1:0", "-t", "/var/lib/roundcube"], {
    env: { ...process.env, ROUNDCUBE_CONFIG_DIR: folder },
    stdio: ["ignore", "ignore", "pipe"],
  });
  return lineOf(php, php.stderr, /http:\/\/127\.0\.0\.1:\d+/);
}

test("a filter made in Roundcube is stored and files the next message", { skip }, async (t) => {
  const server = spawn(`${program}`, ["dev", "--json", "--accounts", "1"], {
    env: serverEnvironment(),
    stdio: ["ignore", "pipe", "ignore"],
  });
  const ready: Ready = JSON.parse(await lineOf(server, server.stdout, /^\{.*/));
  const [{ user, password }] = ready.accounts;
  const address = await startRoundcube(ready);
  const browser = await launchChromium();
  t.after(() => browser.close());
  const page = await browser.newPage({ locale: "en-US", viewport: { width: 1400, height: 800 } });
  page.setDefaultTimeout(60_000);

  await page.goto(`${address}/?_task=settings&_action=plugin.managesieve`);
  await page.getByPlaceholder("Username").fill(user);
  await page.getByPlaceholder("Password").fill(password);
  await page.getByRole("button", { name: "Login" }).click();
  await page.locator("#layout-content a.create:not(.disabled)").click();
  const form = page.frameLocator("#filter-box");
  await form.getByLabel("Filter name").fill("Lottery");
  await form.locator("#rule_target0_list input").fill("Glückslos");
  await form.locator("#action_mailbox0").selectOption("Trash");
  await form.getByRole("button", { name: "Save" }).click();
  await page.getByText("Filter saved successfully").waitFor();

  // After a reload, the list comes from the server.
  await page.reload();
  await page.locator("#filterslist").getByText("Lottery").click();
  assert.equal(await form.locator("#rule_target0_list input").inputValue(), "Glückslos");
  const stored = await run(`${program}`, ["--config", ...ready.config, "sieve", "get", "--account", user, "roundcube"]);
  assert.match(stored.stdout, /# rule:\[Lottery\].*"Glückslos".*fileinto "Trash"/s);

  const lmtp = ["--protocol", "LMTP", "--server", `127.0.0.1:${ready.nodes[0].ports.lmtp}`];
  for (const subject of ["=?utf-8?q?Ihr_Gl=C3=BCckslos?=", "Minutes"]) {
    await run("swaks", [...lmtp, "--from", "ben@example.net", "--to", user, "--header", `Subject: ${subject}`]);
  }
  for (const [mailbox, subject] of [
    ["INBOX", "Minutes"],
    ["Trash", "Ihr Glückslos"],
  ]) {
    await page.goto(`${address}/?_task=mail&_mbox=${mailbox}`);
    const subjects = page.locator("#messagelist span.subject a");
    await subjects.first().waitFor();
    assert.deepEqual(await subjects.allTextContents(), [subject]);
  }
});

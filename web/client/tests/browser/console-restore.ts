/** Restore of a deleted folder in the console. */
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { appendFile, mkdir, readFile, rm } from "node:fs/promises";
import { dirname, join } from "node:path";
import type { TestContext } from "node:test";
import type { Mailbox, SetResponse } from "../../src/jmap/types.ts";
import type { Account, Cluster } from "../server/cluster.ts";
import type { ConsoleFixture } from "../server/console.ts";

/** Returns the text of a new key file, and leaves no copy. */
async function newKey(cluster: Cluster, folder: string): Promise<string> {
  const file = join(folder, "backup.key");
  cluster.command("backup", "key", file);
  return readFile(file, "utf8").finally(() => rm(file));
}

async function backUp(cluster: Cluster, repository: string, key: string): Promise<void> {
  await mkdir(repository);
  for (const { config } of cluster.nodes) {
    await appendFile(config, `\n[backup]\nto = "${repository}"\nrecipients = ["${/age1\w+/.exec(key)}"]\n`);
    assert.equal(spawnSync(process.env.MAILROOK_BIN ?? "", ["--config", config, "reload"]).status, 0);
  }
  assert.doesNotMatch(cluster.command("backup", "create", "--json"), /"error"/);
}

export async function restoreTasks(_: TestContext, fixture: ConsoleFixture): Promise<void> {
  const { cluster, page } = fixture;
  const [user] = cluster.accounts as [Account];
  const folders = cluster.nodes.map(({ config }) => dirname(config));
  const [folder] = folders as [string];
  const made = await cluster.call<SetResponse<Mailbox>>(user, "Mailbox/set", { create: { a: { name: "Taxes" } } });
  const id = made.created?.a?.id ?? "";
  await cluster.addMessage(user, "inbox", { subject: "Tax return", mailboxIds: { [id]: true } });
  const key = await newKey(cluster, folder);
  await backUp(cluster, join(folder, "repository"), key);
  await cluster.call(user, "Mailbox/set", { destroy: [id], onDestroyRemoveEmails: true });
  const messageCount = async (name: string) =>
    (await fixture.api("mailbox-list", { address: user.user })).mailboxes.find((each) => each.name === name)?.messages;

  await fixture.open(`restore?account=${user.user}`);
  await page.getByLabel("Secret key").fill(await newKey(cluster, folder));
  await fixture.button("Show folders").click();
  await page.getByText("this key cannot decrypt the backups").waitFor();
  await page.getByLabel("Secret key").fill(`\ufeff${key}`);
  await fixture.button("Show folders").click();
  const restore = page.getByRole("row", { name: "Taxes 1 0 1" }).getByRole("button", { name: "Restore" });
  await restore.waitFor();
  assert.equal(await messageCount("Taxes"), undefined);
  for (const result of ["Restored 1 message.", "Restored 0 messages."]) {
    const { command } = await fixture.act(restore);
    assert.match(command, /^mailrook restore account .* --mailbox Taxes$/);
    await page.getByText(result).waitFor();
    assert.equal(await messageCount("Taxes"), 1);
  }
  await fixture.checkAccessibility();

  const secret = /AGE-SECRET-KEY-\w+/.exec(key)?.[0] ?? "";
  const audit = cluster.command("audit", "--json");
  assert.match(audit, /folder.restore.start/);
  assert.ok(!audit.includes(secret));
  assert.equal(spawnSync("grep", ["-rlF", secret, ...folders], { encoding: "utf8" }).stdout, "");
}

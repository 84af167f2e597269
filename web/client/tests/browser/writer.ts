/** A member of a team who writes mail in a tab that can die, over a link that can fail. */
import type { Browser, Page } from "playwright-core";
import { sleep } from "../../src/jmap/http.ts";
import type { Email, Identity, Mailbox } from "../../src/jmap/types.ts";
import type { Account, Cluster } from "../server/cluster.ts";
import { FaultyLink } from "../server/faulty-link.ts";
import { fillSignIn } from "./everyday-tasks.ts";

/** Text is safe if it was typed this long before a crash. */
export const SAFE_AFTER_MS = 1_000;

export type FiledEmail = Email & { role: string; text: string };

export async function emailsOf(cluster: Cluster, account: Account, shared = {}): Promise<FiledEmail[]> {
  const mailboxes = await cluster.call<{ list: Mailbox[] }>(account, "Mailbox/get", { ids: null, ...shared });
  const { ids } = await cluster.call<{ ids: string[] }>(account, "Email/query", shared);
  const properties = "mailboxIds keywords from to replyTo subject headers bodyValues attachments".split(" ");
  const args = { ids, properties, fetchTextBodyValues: true, ...shared };
  return (await cluster.call<{ list: Email[] }>(account, "Email/get", args)).list.map((email) => ({
    ...email,
    role: mailboxes.list.find(({ id }) => id in email.mailboxIds)?.role ?? "",
    text: Object.values(email.bodyValues)[0]?.value.replaceAll("\r", "") ?? "",
  }));
}

export class Writer {
  readonly errors: string[] = [];

  private constructor(
    public page: Page,
    readonly link: FaultyLink,
    readonly team: string,
    readonly inTeam: { accountId: string },
  ) {}

  static async signIn(browser: Browser, cluster: Cluster, address: string, account: Account): Promise<Writer> {
    const team = `team-${account.user}`;
    cluster.command("account", "team", "add", team, account.user);
    let [accountId, identities] = ["", [] as Identity[]];
    for (let round = 0; !accountId || identities.length < 2; round += 1, await sleep(100)) {
      if (round > 300) throw new Error(`${team} does not appear`);
      const { accounts } = await cluster.session(account);
      accountId = Object.keys(accounts).find((id) => accounts[id]?.name === team) ?? "";
      identities = (await cluster.call<{ list: Identity[] }>(account, "Identity/get", { ids: null })).list;
    }
    const update = identities.map(({ id, email }) => [id, { textSignature: email === team ? "The team" : "Myself" }]);
    await cluster.call(account, "Identity/set", { update: Object.fromEntries(update) });
    const context = await browser.newContext({ locale: "en-GB", viewport: { width: 1440, height: 900 } });
    // Covers the restart of a node, and the longest delay before push reconnects.
    context.setDefaultTimeout(60_000);
    const writer = new Writer(await context.newPage(), await FaultyLink.to(address), team, { accountId });
    context.on("weberror", (error) => writer.errors.push(String(error.error())));
    context.on("dialog", (dialog) => void dialog.accept());
    await fillSignIn(writer.page, writer.link.address, account, false);
    await writer.page.keyboard.press("Enter");
    await writer.page.getByRole("list", { name: team }).waitFor();
    return writer;
  }

  async leave(): Promise<void> {
    await this.page.context().close();
    this.link.close();
  }

  get composer() {
    return this.page.locator(".composer:not(.minimised)");
  }

  button(name: string) {
    return this.composer.getByRole("button", { name, exact: true });
  }

  row(subject: string) {
    return this.page.locator(".row a", { hasText: subject });
  }

  async openFolder(name: string, isTeams = false): Promise<void> {
    const list = isTeams ? this.page.getByRole("list", { name: this.team }) : this.page.locator(".side");
    await list.getByRole("link", { name }).first().click();
    await this.page.getByRole("heading", { name }).waitFor();
  }

  /** Leaves the caret in the text. */
  async compose(to: string, subject: string): Promise<void> {
    await this.page.locator("button.compose").click();
    await this.page.locator(".composer .recipients input:focus").waitFor();
    await this.page.keyboard.insertText(to);
    await this.page.keyboard.press("Tab");
    await this.composer.getByLabel("Subject", { exact: true }).fill(subject);
    await this.page.keyboard.press("Tab");
  }

  async chooseSender(isTeam: boolean): Promise<void> {
    await this.composer.locator("select").selectOption({ index: Number(isTeam) });
  }

  /** Kills the tab without any event in it, repairs the link, and opens a new tab. */
  async crash(): Promise<void> {
    await sleep(SAFE_AFTER_MS);
    const context = this.page.context();
    const crashed = this.page.waitForEvent("crash");
    (await context.newCDPSession(this.page)).send("Page.crash").catch(() => {});
    await crashed;
    await this.page.close();
    this.link.set("up");
    this.page = await context.newPage();
    await this.page.goto(this.link.address);
  }

  /** Number of drafts in the browser's storage. */
  localDrafts(): Promise<number> {
    return this.page.evaluate(async () => {
      const result = <T>(request: IDBRequest<T>) =>
        new Promise<T>((resolve) => (request.onsuccess = () => resolve(request.result)));
      if (!(await indexedDB.databases()).some(({ name }) => name === "mailrook-drafts")) return 0;
      const database = await result(indexedDB.open("mailrook-drafts"));
      return result(database.transaction("drafts").objectStore("drafts").count()).finally(() => database.close());
    });
  }
}

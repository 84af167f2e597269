/** The setting of the twenty tasks that run without failures, and the steps that they share. */
import type { Locator, Page } from "playwright-core";
import type { Email } from "../../src/jmap/types.ts";
import type { Account, Cluster } from "../server/cluster.ts";
import { expectSoon, type MailView, mailOf } from "./server-state.ts";

/** Returns its check of the server's state. Checks run after all tasks, so that sent mail waits only once. */
export type Task = (desk: Desk) => Promise<() => Promise<unknown>>;

/** Anna is signed in. Ben and Clara are her colleagues, and she is a member of a team mailbox. */
export class Desk {
  readonly anna: Account;
  readonly ben: Account;
  readonly clara: Account;
  readonly team: string;

  constructor(
    readonly page: Page,
    readonly cluster: Cluster,
    accounts: Account[],
  ) {
    [this.anna, this.ben, this.clara] = accounts as [Account, Account, Account];
    this.team = this.anna.user.replace(/^[^@]+/, "info");
  }

  button(name: string): Locator {
    return this.page.getByRole("button", { name, exact: true });
  }

  /** The link to one of Anna's own folders. */
  folder(name: string): Locator {
    return this.page.locator(".folders > ul").getByRole("link", { name });
  }

  row(subject: string): Locator {
    return this.page.locator(".row", { has: this.page.locator(".row-subject", { hasText: subject }) });
  }

  notice(text: string): Promise<void> {
    return this.page.locator(".notice").getByText(text).waitFor();
  }

  async openFolder(name: string): Promise<void> {
    await this.folder(name).click();
    await this.page.getByRole("heading", { name, exact: true }).waitFor();
  }

  async folderCommand(name: string): Promise<void> {
    await this.page.locator(".list-head").getByRole("button", { name: "More" }).click();
    await this.button(name).click();
  }

  /** Ben writes to Anna. `rest` is the message after From, To and Subject. */
  async receive(subject: string, rest = "\nHello"): Promise<void> {
    const head = `From: Ben <${this.ben.user}>\nTo: ${this.anna.user}\nSubject: ${subject}\n`;
    await this.cluster.importMessage(this.anna, head + rest);
  }

  async open(subject: string): Promise<void> {
    await this.row(subject).locator("a").click();
    await this.page.getByRole("region", { name: subject, exact: true }).locator(".answers").waitFor();
  }

  async receiveAndOpen(subject: string, rest?: string): Promise<void> {
    await this.receive(subject, rest);
    await this.open(subject);
  }

  async answer(kind: "Reply" | "Reply all" | "Forward"): Promise<void> {
    await this.page.locator(".answers").getByRole("button", { name: kind, exact: true }).click();
    await this.page.locator(".editor").waitFor();
  }

  field(label: string): Locator {
    return this.page.locator(".composer").getByLabel(label, { exact: true });
  }

  async write(subject: string): Promise<void> {
    await this.button("Compose").first().click();
    await this.field("To").fill(this.ben.user);
    await this.field("Subject").fill(subject);
  }

  async send(): Promise<void> {
    await this.button("Send").click();
    await this.page.locator(".composer").waitFor({ state: "detached" });
    await this.page.locator(".notice").getByText("Sent", { exact: true }).waitFor();
  }

  /** Saves the one form that is being edited. */
  async save(): Promise<void> {
    await this.button("Save").click();
    await this.page.getByRole("button", { name: /^Sav(e|ing…)$/ }).waitFor({ state: "detached" });
  }

  expectMail(account: Account, view: MailView, expected: string[]): Promise<void> {
    return expectSoon(() => mailOf(this.cluster, account, view), expected);
  }

  /** Waits until all objects of a type in Anna's account are as `describe` and `expected` say, in sorted order. */
  expectAll<T>(type: string, describe: (item: T) => string | string[], expected: string[]): Promise<void> {
    const read = async () => {
      const { list } = await this.cluster.call<{ list: T[] }>(this.anna, `${type}/get`, { ids: null });
      return list.flatMap(describe).sort();
    };
    return expectSoon(read, expected);
  }
}

/** The rest of a message that has a text and one file. */
export function withFile(name: string, type: string, content: string | Uint8Array): string {
  const head = `Content-Type: ${type}\nContent-Disposition: attachment; filename=${name}\nContent-Transfer-Encoding: base64`;
  const file = `${head}\n\n${Buffer.from(content).toString("base64").replace(/.{76}/g, "$&\n")}`;
  return `Content-Type: multipart/mixed; boundary=part\n\n--part\n\nHere it is.\n--part\n${file}\n--part--\n`;
}

/** Each attachment's name and size, as details of a `MailView`. */
export function filesOf({ attachments }: Email): string[] {
  return attachments.map(({ name, size }) => `${name} (${size})`);
}

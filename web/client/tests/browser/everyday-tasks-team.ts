/** Five everyday tasks with colleagues, contacts and packed files. Each starts in the inbox. */
import type { Card } from "../../src/contacts/card.ts";
import type { Email, Mailbox } from "../../src/jmap/types.ts";
import type { Account } from "../server/cluster.ts";
import { pdf, tnef, tnefFile } from "../server/containers.ts";
import { type Desk, filesOf, type Task, withFile } from "./everyday-tasks-desk.ts";
import { expectSoon } from "./server-state.ts";

/** The id under which `user` sees the account of `owner`, or an empty string. */
async function sharedId({ cluster }: Desk, user: Account, owner: string): Promise<string> {
  const { accounts } = await cluster.session(user);
  return Object.keys(accounts).find((id) => accounts[id]?.name === owner) ?? "";
}

/** Waits until Anna's contacts with `word` in their name or addresses are exactly these. */
function expectContacts(desk: Desk, word: string, expected: string[]): Promise<void> {
  const describe = ({ name, emails = {} }: Card) => {
    const words = name?.components?.map(({ value }) => value).sort() ?? [];
    const line = [...words, ...Object.values(emails).map(({ address }) => address)].join(" ");
    return line.includes(word) ? line : [];
  };
  return desk.expectAll("ContactCard", describe, expected);
}

export const TEAM_TASKS: Record<string, Task> = {
  async "answer from a team mailbox"(desk) {
    const { page, cluster, anna, ben, team } = desk;
    const accountId = await sharedId(desk, anna, team);
    await cluster.importMessage(anna, `From: ${ben.user}\nTo: ${team}\nSubject: Order\n\nTwelve chairs`, { accountId });
    await page.getByRole("list", { name: team }).getByRole("link", { name: "Inbox" }).click();
    await desk.open("Order");
    await desk.answer("Reply");
    await desk.send();
    return async () => {
      const details = ({ from }: Email) => [`from:${from?.[0]?.email}`];
      await desk.expectMail(ben, { subject: "Order", details }, [`Inbox: Re: Order from:${team}`]);
      await desk.expectMail(anna, { subject: "Order", accountId }, [
        "Inbox: Order $answered $seen",
        "Sent: Re: Order $seen",
      ]);
    };
  },

  async "add a contact, and write to it"(desk) {
    const { page, clara } = desk;
    await desk.button("Contacts").click();
    await desk.button("New contact").click();
    await page.getByLabel("First name").fill("Clara");
    await page.getByLabel("Last name").fill("Østergård");
    await page.getByRole("textbox", { name: "Email 1" }).fill(clara.user);
    await desk.save();
    await desk.button("Send email").click();
    await desk.field("Subject").fill("Welcome");
    await desk.send();
    return async () => {
      await expectContacts(desk, "Clara", [`Clara Østergård ${clara.user}`]);
      const details = ({ to }: Email) => [`to:${to?.[0]?.name}`];
      await desk.expectMail(clara, { subject: "Welcome", details }, ["Inbox: Welcome to:Clara Østergård"]);
    };
  },

  async "open a PDF that is packed in winmail.dat, and forward it"(desk) {
    const { page } = desk;
    const contract = pdf(["BT /F 24 Tf 72 720 Td (Terms of delivery) Tj ET"]);
    const packed = tnef([], [tnefFile("terms.pdf", contract)]);
    await desk.receiveAndOpen("Contract", withFile("winmail.dat", "application/ms-tnef", packed));
    await page.getByTitle("Preview terms.pdf").click();
    await page.locator(".pdf-page", { hasText: "Terms of delivery" }).locator("canvas").waitFor();
    await page.getByRole("dialog").getByRole("button", { name: "Close" }).click();
    await desk.answer("Forward");
    await desk.field("To").fill(desk.clara.user);
    await desk.send();
    const expected = [`Inbox: Fwd: Contract terms.pdf (${contract.length})`];
    return () => desk.expectMail(desk.clara, { subject: "Contract", details: filesOf }, expected);
  },

  async "share a folder"(desk) {
    const { page, cluster, anna, ben, clara } = desk;
    await cluster.call(anna, "Mailbox/set", { create: { made: { name: "Customers", parentId: null } } });
    await desk.openFolder("Customers");
    await desk.folderCommand("Share…");
    await page.getByRole("textbox", { name: "Share with" }).fill(ben.user);
    await page.getByRole("button", { name: "Share:" }).click();
    await page.getByRole("list", { name: "Who has access" }).getByText(ben.user).waitFor();
    await page.getByRole("dialog").getByRole("button", { name: "Close" }).click();
    const foldersSeenBy = async (user: Account) => {
      const accountId = await sharedId(desk, user, anna.user);
      if (!accountId) return [];
      const { list } = await cluster.call<{ list: Mailbox[] }>(user, "Mailbox/get", { ids: null, accountId });
      return list.map(({ name, myRights }) => [name, myRights?.mayReadItems, myRights?.mayRemoveItems]);
    };
    return async () => {
      await expectSoon(() => foldersSeenBy(ben), [["Customers", true, false]]);
      await expectSoon(() => foldersSeenBy(clara), []);
    };
  },

  async "import a vCard file"(desk) {
    const { page } = desk;
    const card = (given: string, surname: string) =>
      `BEGIN:VCARD\r\nVERSION:3.0\r\nN:${surname};${given};;;\r\nFN:${given} ${surname}\r\nEMAIL:${given.toLowerCase()}@example.net\r\nEND:VCARD\r\n`;
    const buffer = Buffer.from(`\ufeff${card("Dora", "Núñez")}${card("Emil", "Weiß")}`);
    await desk.button("Contacts").click();
    await page.getByRole("heading", { name: "Contacts", exact: true }).waitFor();
    const [chooser] = await Promise.all([page.waitForEvent("filechooser"), desk.folderCommand("Import vCard or CSV…")]);
    await chooser.setFiles({ name: "contacts.vcf", mimeType: "text/vcard", buffer });
    await page.getByText("Added: 2").waitFor();
    await desk.button("Done").click();
    return () => expectContacts(desk, "example.net", ["Dora Núñez dora@example.net", "Emil Weiß emil@example.net"]);
  },
};

/** Fifteen more everyday tasks: writing, tidying up, and settings. Each starts in the inbox. */
import type { Email, Identity, Mailbox } from "../../src/jmap/types.ts";
import { filesOf, type Task, withFile } from "./everyday-tasks-desk.ts";

const DAY_MS = 24 * 3_600_000;

const addressesOf = ({ from, to, cc, bcc }: Email) =>
  Object.entries({ from, to, cc, bcc }).flatMap(([field, list]) => list?.map(({ email }) => `${field}:${email}`) ?? []);

export const WRITING_TASKS: Record<string, Task> = {
  async "reply to all"(desk) {
    const { anna, ben, clara } = desk;
    await desk.receiveAndOpen("Agenda", `Cc: ${clara.user}\n\nAny topics?`);
    await desk.answer("Reply all");
    await desk.send();
    const line = `Inbox: Re: Agenda from:${anna.user} to:${ben.user} cc:${clara.user}`;
    const view = { subject: "Agenda", details: addressesOf };
    return () => Promise.all([desk.expectMail(ben, view, [line]), desk.expectMail(clara, view, [line])]);
  },

  async "forward a message with its file"(desk) {
    await desk.receiveAndOpen("Prices", withFile("prices.csv", "text/csv", "bolts,250"));
    await desk.answer("Forward");
    await desk.field("To").fill(desk.clara.user);
    await desk.send();
    return async () => {
      const [subject, forwarded] = ["Prices", "Fwd: Prices"];
      await desk.expectMail(desk.clara, { subject, details: filesOf }, [`Inbox: ${forwarded} prices.csv (9)`]);
      await desk.expectMail(desk.anna, { subject }, ["Inbox: Prices $forwarded $seen", `Sent: ${forwarded} $seen`]);
    };
  },

  async "send a blind copy"(desk) {
    const { anna, ben, clara } = desk;
    await desk.write("Surprise");
    await desk.button("Cc/Bcc").click();
    await desk.field("Bcc").fill(clara.user);
    await desk.send();
    const view = { subject: "Surprise", details: addressesOf };
    const line = `Surprise from:${anna.user} to:${ben.user}`;
    return async () => {
      for (const reader of [ben, clara]) await desk.expectMail(reader, view, [`Inbox: ${line}`]);
      await desk.expectMail(anna, view, [`Sent: ${line} bcc:${clara.user}`]);
    };
  },

  async "accept an invitation"(desk) {
    const { anna, ben } = desk;
    const event = `UID:1\nSUMMARY:Review\nDTSTART:20990105T090000Z\nORGANIZER:mailto:${ben.user}\nATTENDEE:mailto:${anna.user}`;
    const calendar = `BEGIN:VCALENDAR\nMETHOD:REQUEST\nBEGIN:VEVENT\n${event}\nEND:VEVENT\nEND:VCALENDAR\n`;
    await desk.receiveAndOpen("Meeting", withFile("invite.ics", "text/calendar", calendar.replaceAll("\n", "\r\n")));
    await desk.button("Accept").click();
    await desk.notice("Accepted");
    return async () => {
      const details = ({ attachments }: Email) => attachments.map(({ type }) => type);
      await desk.expectMail(ben, { subject: "Review", details }, ["Inbox: Accepted: Review text/calendar"]);
      await desk.expectMail(anna, { subject: "Meeting" }, ["Inbox: Meeting $accepted $seen"]);
    };
  },

  async "keep a draft, and continue it after a reload"(desk) {
    const { page } = desk;
    const typeAndClose = async (text: string) => {
      await page.locator(".editor").click();
      await page.keyboard.press("Control+Home");
      await page.keyboard.type(text);
      await page.locator(".composer").getByRole("button", { name: "Close" }).click();
      await desk.notice("Saved to Drafts");
    };
    const view = { subject: "Report", details: ({ preview }: Email) => [preview.trim()] };
    await desk.write("Report");
    await typeAndClose("is well.");
    await desk.expectMail(desk.anna, view, ["Drafts: Report is well."]);
    await page.reload();
    await desk.openFolder("Drafts");
    await desk.row("Report").locator("a").click();
    await typeAndClose("All-");
    return () => desk.expectMail(desk.anna, view, ["Drafts: Report All-is well."]);
  },

  async "send later"(desk) {
    const minute = new Date(Date.now() + 3 * DAY_MS).toISOString().slice(0, 16);
    await desk.write("Birthday");
    await desk.button("Send later").click();
    await desk.page.getByLabel("Date and time").fill(minute);
    await desk.button("Schedule").click();
    await desk.notice("Will be sent on");
    const pending = ({ undoStatus, sendAt }: { undoStatus: string; sendAt: string }) =>
      undoStatus === "pending" ? sendAt : [];
    return async () => {
      await desk.expectAll("EmailSubmission", pending, [`${minute}:00Z`]);
      await desk.expectMail(desk.ben, { subject: "Birthday" }, []);
    };
  },
};

export const TIDYING_TASKS: Record<string, Task> = {
  async "mark as unread"(desk) {
    const view = { subject: "Reminder" };
    await desk.receiveAndOpen("Reminder");
    await desk.expectMail(desk.anna, view, ["Inbox: Reminder $seen"]);
    await desk.button("Mark as unread").click();
    return () => desk.expectMail(desk.anna, view, ["Inbox: Reminder"]);
  },

  async "report junk"(desk) {
    await desk.receive("Lottery");
    await desk.row("Lottery").getByRole("checkbox").check();
    await desk.button("Junk").click();
    await desk.notice("Moved to junk");
    return () => desk.expectMail(desk.anna, { subject: "Lottery", details: () => [] }, ["Junk: Lottery"]);
  },

  async "create a folder, and drag a message into it"(desk) {
    await desk.receive("Ticket");
    await desk.button("New folder").click();
    await desk.page.getByLabel("Folder name").fill("Reisen & Spaß");
    await desk.button("Create").click();
    await desk.folder("Reisen").waitFor();
    await desk.row("Ticket").dragTo(desk.folder("Reisen"));
    return () => desk.expectMail(desk.anna, { subject: "Ticket" }, ["Reisen & Spaß: Ticket"]);
  },

  async "rename a folder"(desk) {
    await desk.cluster.call(desk.anna, "Mailbox/set", { create: { made: { name: "Taxes old", parentId: null } } });
    await desk.openFolder("Taxes old");
    await desk.folderCommand("Rename");
    await desk.page.getByLabel("Folder name").fill("Taxes 2025");
    await desk.save();
    return () => desk.expectAll<Mailbox>("Mailbox", ({ name }) => (/^Taxes/.test(name) ? name : []), ["Taxes 2025"]);
  },

  async "archive several messages"(desk) {
    for (const week of [1, 2, 3]) await desk.receive(`Newsletter ${week}`);
    // Rows move while mail arrives.
    await desk.row("Newsletter").nth(2).waitFor();
    for (const week of [1, 3]) await desk.row(`Newsletter ${week}`).getByRole("checkbox").check();
    await desk.button("Archive").first().click();
    const expected = ["Archive: Newsletter 1", "Archive: Newsletter 3", "Inbox: Newsletter 2"];
    return () => desk.expectMail(desk.anna, { subject: "Newsletter" }, expected);
  },

  async "empty the trash"(desk) {
    for (const role of ["trash", "archive"] as const) {
      await desk.cluster.addMessage(desk.anna, role, { subject: "Leftover" });
    }
    await desk.openFolder("Trash");
    await desk.row("Leftover").waitFor();
    await desk.folderCommand("Empty folder");
    await desk.page.getByRole("dialog").getByRole("button", { name: "Delete permanently" }).click();
    await desk.notice("Permanently deleted");
    return () => desk.expectMail(desk.anna, { subject: "Leftover" }, ["Archive: Leftover"]);
  },

  async "make a rule from a message"(desk) {
    await desk.receiveAndOpen("Build failed", "List-Id: <builds.example.org>\n\nAgain.");
    await desk.button("Actions for this message").click();
    await desk.button("Filter messages like this").click();
    await desk.page.getByLabel("Folder", { exact: true }).selectOption("Archive");
    await desk.button("Save and apply…").click();
    await desk.button("Apply now").click();
    await desk.page.getByText("Moved or copied: 1.").waitFor();
    await desk.button("Done").click();
    const active = ({ name, isActive }: { name: string; isActive: boolean }) => (isActive ? name : []);
    return async () => {
      await desk.expectAll("SieveScript", active, ["webmail"]);
      await desk.expectMail(desk.anna, { subject: "Build", details: () => [] }, ["Archive: Build failed"]);
    };
  },

  async "set a name and a signature"(desk) {
    await desk.button("Settings").click();
    const form = desk.page.locator(".identity", { hasText: desk.anna.user });
    await form.getByLabel("Name", { exact: true }).fill("Anna Müller");
    await form.locator(".editor").click();
    await desk.page.keyboard.type("Regards, Anna");
    await desk.save();
    const own = ({ email, name, textSignature }: Identity) => (email === desk.anna.user ? [name, textSignature] : []);
    return () => desk.expectAll("Identity", own, ["Anna Müller", "Regards, Anna"]);
  },

  async "turn on out of office"(desk) {
    const { page } = desk;
    await desk.button("Rules & out of office").click();
    await page.getByLabel("Send automatic replies").check();
    await page.getByLabel("Subject").fill("Away");
    await page.getByRole("textbox", { name: "Text" }).fill("Back on Monday.");
    await desk.save();
    const reply = ({ isEnabled, subject, textBody }: { isEnabled: boolean; subject: string; textBody: string }) =>
      isEnabled ? [subject, textBody] : [];
    return () => desk.expectAll("VacationResponse", reply, ["Away", "Back on Monday."]);
  },
};

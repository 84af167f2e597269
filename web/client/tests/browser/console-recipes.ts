/** The tasks of `docs/guides/operations/recipes.md` in the console, by their headings. Later tasks build on earlier ones. */
import assert from "node:assert/strict";
import { ALICE, BOB, DAVE, expectText, type Task } from "./console-site.ts";

const CAROL = "carol@example.org";
const ERIN = "erin@example.org";
const ALL = "all@example.org";
const SALES = "sales@example.org";

export const RECIPES: Record<string, Task> = {
  "Did the invoice arrive?": async (site) => {
    await site.send("billing@supplier.example", ALICE, { subject: "Invoice 1234" });
    await expectText(() => site.api("trace/search", { query: "supplier.example", limit: 1 }), "INBOX");
    await site.open("trace");
    await site.search({ "Address, domain or ID": "billing@supplier.example", Since: "2d" });
    await site.sees("Invoice 1234", `${ALICE}: in INBOX`);
    await site.open("trace?subject=1234+invoice");
    await site.sees("Invoice 1234", `${ALICE} in INBOX`);
  },
  "Has Alice's mail left?": async (site) => {
    await site.send(ALICE, "buyer@far.example", { user: ALICE });
    await expectText(() => site.api("trace/search", { query: ALICE, limit: 5 }), "deferred");
    await expectText(() => site.queuedStates(ALICE), "waiting");
    await site.open("accounts", ALICE, "Queued mail");
    await site.sees("buyer@far.example", "waiting");
    await site.open(`accounts/${ALICE}`, "Trace its mail");
    await site.sees("buyer@far.example", "deferred");
  },
  "Why does this login fail?": async (site) => {
    await site.send(BOB, ALICE, { user: BOB, password: "guess", code: 535 });
    await expectText(() => site.api("trace/logins", { address: BOB }), "wrong password");
    await site.open("accounts?q=bo", BOB);
    await site.sees("wrong password", "127.0.0.1");
  },
  "Who changed this account?": async (site) => {
    await site.open(`accounts/${BOB}`, "Change history");
    await site.sees("account-add", "token dev");
    assert.doesNotMatch(await site.main.innerText(), /carol@/);
  },
  "Who sends mail in our name?": async (site) => {
    await site.importReport("far.example");
    await site.open("domains", "example.org", "DMARC reports");
    await site.search({ Since: "4w" });
    await site.sees("203.0.113.9", "of which 7 failed");
  },
  "Block this sender": async (site) => {
    await site.send("ad@spammer.example", ALICE);
    await site.open("rules");
    await site.act("Add rule", { Sender: "spammer.example" });
    await site.send("ad@spammer.example", ALICE, { code: 550 });
  },
  "Block a network for a week": async (site) => {
    await site.act("Add rule", { "Client network": "203.0.113.0/24", "Expires after": "1w" });
    await site.sees("203.0.113.0/24");
    const rule = (await site.api("rule/list", {})).rule_reply.rules.find(({ conditions }) => conditions.client);
    assert.equal(rule?.action, "reject");
    assert.equal(Math.round((Date.parse(rule.expires ?? "") - Date.parse(rule.created)) / 3_600_000), 7 * 24);
  },
  "File a newsletter as junk for one user": async (site) => {
    await site.open(`accounts/${BOB}`, "Its rules");
    await site.act("Add rule", { Sender: "news@shop.example", Action: "junk" });
    await site.send("news@shop.example", ALL, { subject: "News" });
    await expectText(() => site.mailboxesWith(BOB, "News"), '["Junk"]');
    await expectText(() => site.mailboxesWith(ALICE, "News"), '["INBOX"]');
  },
  "Never treat a partner's mail as spam": async (site) => {
    await site.open("rules/test");
    await site.act("Add rule", { Sender: "partner.example", Action: "allow" });
    await site.search({ Sender: "ann@partner.example", Recipient: ALICE });
    await site.sees(`${ALICE}: no rule applies`);
    await site.search({ "SPF or DKIM": "yes" });
    await site.sees(`${ALICE}: allow`);
  },
  "Review suspicious mail before it is delivered": async (site) => {
    await site.act("Add rule", { Header: "Subject: new bank details", Action: "hold" });
    await site.send("ceo@fraud.example", BOB, { subject: "Our new bank details" });
    await site.open("queue", "Held mail");
    await site.sees("ceo@fraud.example");
    assert.deepEqual(await site.mailboxesWith(BOB, "bank details"), []);
  },
  "Let only colleagues write to all@": async (site) => {
    await site.open("aliases", ALL);
    await site.act("Set senders", { "Accept mail from": "listed", "Other senders": "@example.org" });
    await site.send("ann@far.example", ALL, { code: 550 });
    await site.expectDelivery(ALL, ALICE, BOB);
  },
  "Create a team mailbox": async (site) => {
    await site.open("accounts");
    await site.act("Add team mailbox", { Address: "info@example.org", Members: `${ALICE}, ${BOB}` });
    await site.sees("has full access to", "may send as");
    assert.deepEqual(await site.sharesOf("info@example.org"), [`${ALICE} full`, `${BOB} full`]);
    await site.send("info@example.org", ALICE, { user: BOB });
    await site.open("accounts?q=info");
    await site.main.getByRole("cell", { name: "team", exact: true }).waitFor();
  },
  "Let a department send as its alias": async (site) => {
    await site.open("aliases");
    await site.main.getByText("@example.org", { exact: true }).waitFor();
    await site.sees(ALL);
    await site.act("Add alias", { Address: SALES, "Deliver to": `${ALICE}, ${BOB}` });
    await site.act("Allow send-as");
    await site.sees(`${SALES} (group)`);
    await site.send(SALES, ALICE, { user: BOB });
    await site.send(SALES, ALICE, { user: ERIN, code: 553 });
  },
  "Let an assistant work in a manager's account": async (site) => {
    await site.open(`accounts/${ALICE}`, "Sharing");
    await site.act("Share account", { "Account or group": ERIN, Access: "full" });
    await site.act("Allow send-as", { "Account or group": ERIN });
    assert.deepEqual(await site.sharesOf(ALICE), [`${ERIN} full`]);
    await site.send(ALICE, BOB, { user: ERIN });
  },
  "Set an out-of-office reply for a colleague who is ill": async (site) => {
    await site.open(`accounts/${BOB}`, "Vacation and forwarding");
    await site.act("Set vacation reply", { Subject: "Out of office", Text: "Please write to info@example.org." });
    await site.sees("Please write to");
    await site.send(ERIN, BOB, { user: ERIN });
    await expectText(() => site.mailboxesWith(ERIN, "Out of office"), "INBOX");
  },
  "An employee joins": async (site) => {
    const user = "frank@example.org";
    await site.open("accounts");
    const { password } = await site.act("Add account", { Address: user });
    await site.open("aliases", ALL);
    await site.act("Add targets", { "Deliver to": user });
    await site.send(user, ALL, { user, password, subject: "First day" });
    await expectText(() => site.mailboxesWith(user, "First day"), '["INBOX"]');
    await site.api("account-name", { address: user, name: "Frank <b>Stone</b>" });
    await site.open("accounts?q=stone", user);
    await site.sees("Groups", ALL, "Frank <b>Stone</b>");
  },
  "An employee has a new name": async (site) => {
    await site.open(`accounts/${ERIN}`);
    await site.act("Rename", { "New address": "erin.brown@example.org" });
    await site.expectDelivery(ERIN, "erin.brown@example.org");
  },
  "An employee left": async (site) => {
    await site.open(`accounts/${CAROL}`);
    const { preview, result } = await site.act("Offboard", {
      "Forward new mail to": BOB,
      "Hand the mailboxes over to": BOB,
      "Automatic reply": "Carol has left. Bob will answer you.",
    });
    assert.match(preview, /login\s+planned/);
    assert.match(result, /auto-reply\s+changed/);
    assert.equal((await site.api("account-show", { address: CAROL })).account.enabled, false);
    assert.deepEqual(await site.sharesOf(CAROL), [`${BOB} full`]);
    await site.expectDelivery(CAROL, BOB);
  },
  "Receive mail under a second domain": async (site) => {
    await site.open("domains/example.org", "Settings");
    await site.act("Add alias domain", { "Alias domain": "example.net" });
    await site.sees("_dmarc.example.net", "confirmed in the DNS");
    await site.expectDelivery("alice@example.net", ALICE);
  },
  "The company has a new name": async (site) => {
    await site.api("domain-add", { domain: "old-name.example", without_keys: true });
    await site.api("account-add", { address: "grace@old-name.example" });
    await site.open("domains/old-name.example/settings");
    assert.match((await site.act("Rename", { "New name": "new-name.example" })).preview, /1 account and 0 aliases/);
    await site.expectDelivery("grace@old-name.example", "grace@new-name.example");
  },
  "Give everybody a quota, and one user more": async (site) => {
    await site.open("policies");
    await site.act("Set default quota", { Storage: "5GB" });
    await site.open(`accounts/${ALICE}`);
    await site.act("Set quota", { Storage: "50GB" });
    const limitOf = async (address: string) =>
      (await site.api("account-show", { address })).account.effective_quota?.bytes.limit;
    assert.deepEqual([await limitOf(BOB), await limitOf(ALICE)], [5e9, 50e9]);
    await site.api("account-quota", { address: "frank@example.org", quota_messages: 2 });
    await site.open("accounts");
    await site.search({ Order: "fullest" });
    assert.match(await site.main.getByLabel("Fullest accounts").getByRole("row").nth(1).innerText(), /frank@/);
    await site.sees(ALICE);
  },
  "Empty Trash and Junk after a while": async (site) => {
    await site.open("policies");
    await site.act("Set autoexpunge", { Trash: "30d", Junk: "2w" });
    await site.sees("after 14 days");
    const [setting] = (await site.api("quota/autoexpunge-list", {})).quota_reply.autoexpunge;
    assert.deepEqual([setting?.trash_days, setting?.junk_days], [30, 14]);
  },
  "A password was stolen": async (site) => {
    await site.send(DAVE, "victim@spam.example", { user: DAVE });
    await site.open(`accounts/${DAVE}`, "Sending");
    const { password } = await site.act("Lock out intruder");
    await site.sees("victim@spam.example");
    await expectText(() => site.queuedStates(DAVE), '["held"]');
    await site.act("Release or delete held mail", { "Delete the held mail instead of delivering it": true });
    assert.deepEqual(await site.queuedStates(DAVE), []);
    await site.send(DAVE, ALICE, { user: DAVE, password });
    await site.send(DAVE, ALICE, { user: DAVE, code: 535 });
  },
  "Stop the next spam run automatically": async (site) => {
    await site.open("policies", "Sending limits and holds");
    await site.act("Set limits", { "Remote recipients": "500", Bounces: "50" });
    await site.sees("No account is on hold", "500");
    const { limits } = (await site.api("sending/limits", { owner: BOB })).sending_reply;
    assert.deepEqual([limits.hold_recipients.per_hour, limits.hold_bounces.per_hour], [500, 50]);
  },
  "The queue is large": async (site) => {
    await site.open("queue");
    await site.sees("far.example", ALICE);
    await site.open("queue", "far.example");
    await site.sees("buyer@far.example");
  },
  "Remove a phishing mail from all mailboxes": async (site) => {
    for (const subject of ["Reset", "Reset now"]) await site.send("it@phish.example", SALES, { subject });
    for (const account of [ALICE, BOB])
      await expectText(() => site.mailboxesWith(account, "Reset"), '["INBOX","INBOX"]');
    await site.open("messages");
    await site.search({ From: "@phish.example", Since: "2d" });
    await site.sees(ALICE, BOB, "unread");
    assert.match((await site.act("Remove all")).result, /Removed 4 of 4/);
    await site.sees("No message matches");
    for (const account of [ALICE, BOB]) assert.deepEqual(await site.mailboxesWith(account, "Reset"), []);
    await site.act("Block sender", { Sender: "phish.example" });
    await site.send("it@phish.example", ALICE, { code: 550 });
  },
  "Answer a request for someone's data": async (site) => {
    await site.open("messages");
    await site.search({ "Any text": "billing@supplier.example" });
    const mbox = await site.download(() => site.act("Export as mbox"));
    assert.equal(mbox.match(/^From /gm)?.length, 1);
    assert.match(mbox, /\nSubject: Invoice 1234\n.*\n>From the body\n\n$/s);
  },
  "Archive all mail": async (site) => {
    const address = "archive@example.org";
    await site.open("accounts");
    await site.act("Add account", { Address: address });
    await site.act("Set quota", { Storage: "none" });
    assert.deepEqual((await site.api("account-show", { address })).account.effective_quota?.bytes, {
      limit: null,
      source: "account",
    });
    await site.open("policies", "Journal");
    await site.act("Add journal", { "Archive address": address });
    await site.sees(address);
    await site.expectDelivery(ALICE, address);
  },
  "Send the shop's mail through a relay host": async (site) => {
    await site.open("policies", "Relay hosts");
    await site.act("Set relay host", { Sender: "shop@example.org", Host: "smtp.provider.example" });
    await site.sees("smtp.provider.example:587");
    assert.deepEqual((await site.api("sending/relay-list", {})).sending_reply.relays[0]?.sender, {
      address: "shop@example.org",
    });
  },
  "Rotate the DKIM keys twice a year": async (site) => {
    await site.open("domains/example.org", "DKIM");
    await site.act("Rotate keys", { Interval: "180d" });
    await site.sees("every 180 days");
    await expectText(() => site.api("dkim-list", { domain: "example.org" }), `"every_seconds":${180 * 86_400}`);
  },
};

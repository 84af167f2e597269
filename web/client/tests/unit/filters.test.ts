/** Tabs and other programs that change the same account's scripts and settings. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { signal } from "@preact/signals";
import { type Arguments, Connection, FILTER_CAPABILITIES, type Invocation } from "../../src/jmap/connection.ts";
import { RequestRefused } from "../../src/jmap/http.ts";
import type { Forwarding, Mailbox, Session, SieveScript } from "../../src/jmap/types.ts";
import { type ApplyProgress, EditConflict, Filters } from "../../src/mail/filters.ts";
import { parseScript, type Rule } from "../../src/mail/rule-script.ts";
import type { MailStore } from "../../src/mail/store.ts";

/** Minimal server for one account. A blob's id is its text. */
class Server {
  state = 0;
  scripts: SieveScript[] = [];
  forwarding: Forwarding = { targets: [], removedTargets: [], keepCopy: true };
  mailboxes = [{ id: "M1", name: "Bills", parentId: null, role: null }] as Mailbox[];
  readonly beforeDownload: (() => void)[] = [];
  mayForwardToRemote = true;
  refusesFirstLine = false;
  readonly using: string[][] = [];

  constructor() {
    globalThis.fetch = async (_, init) => {
      const { using, methodCalls } = JSON.parse(String(init?.body)) as { using: string[]; methodCalls: Invocation[] };
      this.using.push(using);
      const methodResponses = methodCalls.map(([name, args, id]) =>
        name.endsWith("/set") && args.ifInState !== `${this.state}`
          ? ["error", { type: "stateMismatch" }, id]
          : [name, { ...this.execute(name, args), state: `${this.state}` }, id],
      );
      return Response.json({ methodResponses });
    };
  }

  /** Refuses the first forbidden `redirect` that the stored script does not have. */
  private refusal(text: string, stored = "") {
    const isNew = (line: string) => /^\s*redirect .*@remote/.test(line) && !stored.includes(line);
    const line = this.mayForwardToRemote ? 0 : text.split("\r\n").findIndex(isNew) + 1;
    const details = { line: this.refusesFirstLine ? 1 : line };
    return line ? { type: "invalidSieve", description: `line ${line}, column 1: not allowed`, ...details } : null;
  }

  private execute(name: string, args: Arguments): object {
    if (name === "SieveScript/validate")
      return { error: this.refusal(String(args.blobId), this.text().replaceAll(" :copy", "")) };
    const refusal = this.refusal(Object.values(args.update ?? {})[0]?.blobId ?? "", this.text());
    if (refusal) return { notUpdated: { webmail: refusal } };
    if (name === "SieveScript/get") return { list: this.scripts };
    if (name === "Forwarding/get") return { list: [this.forwarding] };
    if (name.endsWith("/get")) return { list: [] };
    if (name === "SieveScript/apply") {
      assert.doesNotMatch(String(args.blobId), /redirect/);
      const page = Number(args.cursor) + 1;
      const counts = { examined: 10, filed: 2, flagged: 3, failed: 1, remaining: 30 - page * 10 };
      return {
        ...counts,
        cursor: page < 3 ? `${page}` : null,
        firstFailure: `failure ${page}`,
        firstFailureReason: { name: `${page}` },
      };
    }
    this.state += 1;
    for (const [id, script] of Object.entries(args.create ?? {}))
      this.put(script.name, script.blobId, args.onSuccessActivateScript === `#${id}`);
    for (const [id, patch] of Object.entries(args.update ?? {})) {
      if (name === "Forwarding/set") Object.assign(this.forwarding, patch);
      else this.put(id, patch.blobId, args.onSuccessActivateScript === id);
    }
    return {};
  }

  put(name: string, text: string, activate: boolean): void {
    this.state += 1;
    const active = activate ? name : this.active;
    const others = this.scripts.filter((script) => script.name !== name);
    this.scripts = [...others, { id: name, name, blobId: text }].map((script) => ({
      ...script,
      isActive: script.name === active,
    }));
  }

  get active(): string | undefined {
    return this.scripts.find(({ isActive }) => isActive)?.name;
  }

  text(name = "webmail"): string {
    return this.scripts.find((script) => script.name === name)?.blobId ?? "";
  }

  ruleNames(name = "webmail"): string[] | undefined {
    return parseScript(this.text(name))?.rules.map((rule) => rule.name);
  }

  tab(): Filters {
    return this.openTab().filters;
  }

  openTab() {
    const capabilities = Object.fromEntries(
      Object.values(FILTER_CAPABILITIES).map((name) => [
        name,
        { maxEmailsInApply: 10, mayForwardToRemote: this.mayForwardToRemote },
      ]),
    );
    const session = { capabilities, accounts: { A: { accountCapabilities: capabilities } }, primaryAccounts: {} };
    const connection = new Connection(session as unknown as Session);
    connection.upload = async (file) => ({
      accountId: "A",
      blobId: await file.text(),
      type: file.type,
      size: file.size,
    });
    connection.download = async (blobId) => {
      this.beforeDownload.shift()?.();
      if (!this.scripts.some((script) => script.blobId === blobId)) throw new RequestRefused(404, "", "");
      return new Blob([blobId]);
    };
    const mailboxes = signal(this.mailboxes);
    const refreshMailboxes = async () => {
      mailboxes.value = this.mailboxes;
    };
    const store = { connection, mailboxes, refreshMailboxes } as MailStore;
    return { store, filters: new Filters(store) };
  }
}

function rule(id: string, name = id): Rule {
  const actions: Rule["actions"] = [{ type: "move", mailboxId: "M1", path: "Bills" }];
  return { id, name, isEnabled: true, match: "all", conditions: [], actions, stop: true };
}

test("simultaneous changes from two tabs are both kept", async () => {
  const server = new Server();
  const [one, two] = [server.tab(), server.tab()];
  await Promise.all([one.saveRule(rule("a"), null), two.saveRule(rule("b"), null)]);
  assert.deepEqual([server.scripts.length, server.active, server.ruleNames()], [1, "webmail", ["a", "b"]]);
  await Promise.all([one.moveRule("b", -1, "a"), two.saveRule(rule("c"), null)]);
  assert.deepEqual(server.ruleNames(), ["b", "a", "c"]);
  await Promise.all([one.removeRule("a"), two.moveRule("b", 1, "c")]);
  assert.deepEqual(server.ruleNames(), ["c", "b"]);
});

test("an edit of an outdated rule or setting is refused, but a repeated one is not", async () => {
  const server = new Server();
  const [one, two] = [server.tab(), server.tab()];
  await one.saveRule(rule("a"), null);
  await one.saveRule(rule("a", "first"), rule("a"));
  await one.saveRule(rule("a", "first"), rule("a"));
  await assert.rejects(two.saveRule(rule("a", "second"), rule("a")), EditConflict);
  assert.deepEqual(server.ruleNames(), ["first"]);
  const base = { ...server.forwarding };
  await one.update("Forwarding", { targets: ["a@example.org"] }, base);
  await one.update("Forwarding", { targets: ["a@example.org"] }, base);
  await assert.rejects(two.update("Forwarding", { targets: ["b@example.org"] }, base), EditConflict);
  assert.deepEqual(server.forwarding.targets, ["a@example.org"]);
});

test("another program's script stays active until the user includes it", async () => {
  const server = new Server();
  const text = '# include "webmail";\r\nkeep;';
  server.put("roundcube", text, true);
  const tab = server.tab();
  await tab.saveRule(rule("a"), null);
  assert.deepEqual([server.active, tab.needsAttention.value], ["roundcube", true]);
  await tab.activate();
  assert.deepEqual([server.active, parseScript(server.text())?.include], ["webmail", "roundcube"]);
  assert.deepEqual([tab.scripts.value?.foreign?.text, tab.needsAttention.value], [text, false]);
  server.scripts = server.scripts.filter(({ name }) => name !== "roundcube");
  await tab.load();
  assert.equal(tab.needsAttention.value, true);
});

test("a script that changes while it is being read is read again", async () => {
  const server = new Server();
  const tab = server.tab();
  server.put("other", "keep;", true);
  server.beforeDownload.push(() => server.put("other", "stop;", true));
  await tab.load();
  assert.equal(tab.scripts.value?.foreign?.text, "stop;");
});

test("a script that includes the rules is not included in turn", async () => {
  const server = new Server();
  const tab = server.tab();
  await tab.saveRule(rule("a"), null);
  server.put("main", 'require "include"; include :personal "webmail";', true);
  await tab.activate();
  assert.deepEqual([server.active, tab.needsAttention.value], ["main", false]);
});

test("the webmail's script is not overwritten after another program has edited it", async () => {
  const server = new Server();
  const tab = server.tab();
  await tab.saveRule(rule("a"), null);
  const edited = `${server.text()}keep;\r\n`;
  server.put("webmail", edited, true);
  await tab.enableRules(["a"], false);
  await tab.saveRule(rule("b"), null);
  assert.deepEqual([server.text(), server.active, server.ruleNames("webmail-2")], [edited, "webmail", ["b"]]);
});

test("rules follow a renamed folder, and a tab with an old folder list does not undo that", async () => {
  const server = new Server();
  const [one, stale] = [server.openTab(), server.tab()];
  await one.filters.saveRule(rule("a"), null);
  for (const filters of [one.filters, stale]) filters.followRenames((error) => assert.ifError(error));
  server.mailboxes = server.mailboxes.map((mailbox) => ({ ...mailbox, name: "Invoices" }));
  await one.store.refreshMailboxes();
  assert.equal(one.filters.needsAttention.value, false);
  await one.filters.load();
  assert.match(server.text(), /fileinto "Invoices";/);
  const { state } = server;
  // The second load waits for the rewrite that the first one starts.
  await stale.load();
  await stale.load();
  assert.deepEqual([server.state, stale.needsAttention.value], [state, false]);
  server.mailboxes = [];
  await one.store.refreshMailboxes();
  assert.equal(one.filters.needsAttention.value, true);
});

test("rules that forward to a blocked address are marked, and can still be changed", async () => {
  const server = new Server();
  const forwarding = (id: string, address: string): Rule => ({ ...rule(id), actions: [{ type: "forward", address }] });
  const [a, b, local] = [forwarding("a", "a@remote"), forwarding("b", "b@remote"), forwarding("local", "c@local")];
  for (const each of [a, b, local]) await server.tab().saveRule(each, null);
  server.forwarding.targets = ["d@local", "d@remote"];
  server.mayForwardToRemote = false;
  const tab = server.tab();
  await tab.load();
  assert.deepEqual([...tab.blockedTargets.value], ["d@remote", "a@remote", "b@remote"]);
  assert.equal(tab.needsAttention.value, true);
  await tab.apply([a], "M1", () => {}, new AbortController().signal);
  await tab.enableRules(["a"], false);
  await tab.removeRule("b");
  await tab.restoreRule(b, 1);
  assert.deepEqual([server.ruleNames(), tab.enabledRules.value], [["a", "b", "local"], [local]]);
  assert.equal(tab.needsAttention.value, false);
  await assert.rejects(tab.enableRules(["b"], true), { ruleName: "b", message: "line 8, column 1: not allowed" });
});

test("a refused rule is restored turned off if the refused line belongs to no rule", async () => {
  const server = new Server();
  server.mayForwardToRemote = false;
  server.refusesFirstLine = true;
  const tab = server.tab();
  await tab.saveRule(rule("a"), null);
  await tab.restoreRule({ ...rule("b"), actions: [{ type: "forward", address: "b@remote" }] }, 1);
  await tab.load();
  const saved = { ...rule("a"), actions: rule("a").actions.map((action) => ({ ...action, isBound: true })) };
  assert.deepEqual([server.ruleNames(), tab.enabledRules.value], [["a", "b"], [saved]]);
});

test("applying rules sums the pages, and stops on request", async () => {
  const tab = new Server().tab();
  const seen: ApplyProgress[] = [];
  const stop = new AbortController();
  await tab.apply([rule("a")], "M1", (total) => seen.push(total), stop.signal);
  assert.deepEqual(
    seen.map(({ remaining }) => remaining),
    [20, 10, 0],
  );
  assert.deepEqual(seen[2], {
    examined: 30,
    filed: 6,
    flagged: 9,
    failed: 3,
    firstFailure: "failure 1",
    firstFailureReason: { name: "1" },
    remaining: 0,
  });
  stop.abort();
  await tab.apply([rule("a")], "M1", (total) => seen.push(total), stop.signal);
  assert.equal(seen.length, 4);
});

test("a request names the filter capabilities, and none that the session lacks", async () => {
  const server = new Server();
  await server.tab().load();
  assert.deepEqual(server.using, [Object.values(FILTER_CAPABILITIES)]);
});

test("rules of format 1 are reported until they skip spam, and a choice for Junk is kept", async () => {
  const server = new Server();
  const filters = server.tab();
  await filters.saveRule(rule("old"), null);
  await filters.saveRule({ ...rule("new"), neverJunk: true }, null);
  assert.equal(filters.filesSpam.value, true);
  await filters.guardRules();
  assert.equal(filters.filesSpam.value, false);
  assert.deepEqual(
    parseScript(server.text())?.rules.map(({ neverJunk }) => neverJunk),
    [false, true],
  );
});

test("a rule stays with its renamed folder when another takes the name, unless its id is another account's", async () => {
  for (const [account, expected] of [
    ["A", /"mailboxId":"M1@A","path":"Paid"/],
    ["B", /"mailboxId":"M2@A"/],
  ] as const) {
    const server = new Server();
    await server.tab().saveRule(rule("a"), null);
    server.put("webmail", server.text().replace("M1@A", `M1@${account}`), true);
    server.mailboxes = server.mailboxes.flatMap((mailbox) => [
      { ...mailbox, name: "Paid" },
      { ...mailbox, id: "M2" },
    ]);
    await server.tab().changeRules((rules) => rules);
    assert.match(server.text(), expected);
  }
});

test("an earlier rule does not pass to the folder that has taken its path", async () => {
  const server = new Server();
  await server.tab().saveRule(rule("a"), null);
  server.put("webmail", server.text().replace("M1@A", "M1"), true);
  server.mailboxes = server.mailboxes.map((mailbox) => ({ ...mailbox, id: "M2" }));
  const tab = server.tab();
  await tab.changeRules((rules) => rules);
  assert.match(server.text(), /"mailboxId":"M1"/);
  assert.ok(tab.needsAttention.value);
  await tab.saveRule({ ...rule("b"), actions: [{ type: "move", mailboxId: "M2", path: "Bills" }] }, null);
  assert.deepEqual(
    tab.enabledRules.value.map(({ name }) => name),
    ["b"],
  );
});

test("an earlier rule does not pass to the folder that has its id after a restore", async () => {
  const server = new Server();
  await server.tab().saveRule(rule("a"), null);
  server.put("webmail", server.text().replace("M1@A", "M1"), true);
  server.mailboxes = server.mailboxes.map((mailbox) => ({ ...mailbox, name: "Team" }));
  const tab = server.tab();
  await tab.changeRules((rules) => rules);
  assert.doesNotMatch(server.text(), /Team/);
  assert.ok(tab.needsAttention.value);
});

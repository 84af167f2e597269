/** What the console's dialogs announce and send, for migrations, moves, lockouts and vacation replies. */
import assert from "node:assert/strict";
import { type TestContext, test } from "node:test";
import type { AccountLockout, AccountMoveRequest, VacationInfo } from "../../src/console/api-types.ts";
import { type Action, commandLine, Form, type Plan } from "../../src/console/kit/index.ts";
import { restoreDeleted } from "../../src/console/pages/accounts/deleted-mail.tsx";
import { setVacation } from "../../src/console/pages/accounts/mail-handling.tsx";
import { isPasswordSet } from "../../src/console/pages/accounts/security.tsx";
import { splitRequests } from "../../src/console/pages/cluster-moves.tsx";
import { changeMigrations, retryMigration, STEPS } from "../../src/console/pages/migration-actions.tsx";

process.env.TZ = "Europe/Berlin";

const USER = "ann@example.org";
const VACATION: VacationInfo = {
  enabled: true,
  subject: null,
  text: "Away",
  html: null,
  from: "2099-07-01T07:30:00Z",
  until: "2099-07-10T15:00:00Z",
};

const fill = (action: Action, entered: Record<string, string> = {}) =>
  action.plan(new Form(action.fields ?? [], entered));

/** Runs a plan, and returns the body of its request. */
async function requestOf(t: TestContext, plan: Plan) {
  let body = "";
  t.mock.method(globalThis, "fetch", async (_: unknown, request: RequestInit) => {
    body = String(request.body);
    return new Response("{}");
  });
  await plan.run();
  return JSON.parse(body);
}

test("a retry keeps the credentials unless a password is entered, which the command line omits", async (t) => {
  assert.deepEqual(await requestOf(t, fill(retryMigration(USER))), { accounts: [{ user: USER }] });
  const plan = fill(retryMigration(USER), { password: " secret " });
  assert.deepEqual(await requestOf(t, plan), { accounts: [{ user: USER, password: " secret " }] });
  assert.equal(commandLine(plan.command), `mailrook migrate start ${USER} --password-stdin`);
});

test("a refused cutover can be settled by naming more accounts, or by an exception", async (t) => {
  const [cutover] = STEPS;
  assert.ok(cutover);
  const together = await requestOf(t, fill(changeMigrations(cutover, [USER]), { others: `bob@example.org, ${USER}` }));
  assert.deepEqual(together.users, [USER, "bob@example.org"]);
  const retry = await requestOf(t, fill(retryMigration(USER), { accept: "POP3 UIDLs" }));
  assert.deepEqual(retry.accounts[0].exceptions, { accept: ["POP3 UIDLs"] });
});

test("only a forced migration step announces that mail is left behind", () => {
  for (const step of STEPS) {
    const warns = (force: string) => fill(changeMigrations(step, [USER]), { force }).effect.includes("left behind");
    assert.deepEqual([warns(""), warns("on")], [false, step.command !== "cancel"], step.command);
  }
});

test("a move to another shard does not count as the requested one", () => {
  const request = (id: number, outcome: AccountMoveRequest["outcome"]) =>
    ({ id, outcome, messages: 10 }) as AccountMoveRequest;
  const others = [request(2, "moves-elsewhere"), request(3, "there")];
  assert.deepEqual(splitRequests([request(1, "asked"), ...others]), { totals: new Map([[1, 10]]), skipped: others });
});

test("a vacation keeps the time of each day that is not edited", async (t) => {
  const timesAfter = async (entered: Record<string, string>) => {
    const { vacation } = await requestOf(t, fill(setVacation(USER, VACATION), entered));
    return [vacation.from, vacation.until];
  };
  assert.deepEqual(await timesAfter({ text: "Back soon" }), [VACATION.from, VACATION.until]);
  assert.deepEqual(await timesAfter({ until: "2099-07-12" }), [VACATION.from, "2099-07-12T22:00:00Z"]);
  assert.deepEqual(await timesAfter({ from: "2099-07-02", until: "" }), ["2099-07-01T22:00:00Z", undefined]);
});

test("a vacation cannot end in the past or before it starts", () => {
  assert.throws(() => fill(setVacation(USER, VACATION), { until: "2001-01-01" }), /in the past/);
  assert.throws(() => fill(setVacation(USER, VACATION), { until: "2099-06-30" }), /before the first day/);
});

test("the vacation dialog announces that it removes an HTML version", () => {
  assert.doesNotMatch(fill(setVacation(USER, VACATION)).effect, /HTML/);
  assert.match(fill(setVacation(USER, { ...VACATION, html: "<p>Away</p>" })).effect, /removes its HTML version/);
});

test("a lockout does not show a password that the server did not set", () => {
  const lockout = { account: { passwords: 1 } } as AccountLockout;
  assert.equal(isPasswordSet(lockout), true);
  assert.equal(isPasswordSet({ ...lockout, password_randomized: true }), false);
});

test("a restore of deleted mail follows every page, and sums them up", async (t) => {
  const folder = { name: "Work", restored: 2, present: 1, diverted: 0, over_quota: 0, failed: 0, failure: null };
  t.mock.method(globalThis, "fetch", async (_: unknown, request: RequestInit) => {
    const { cursor, selection } = JSON.parse(String(request.body));
    assert.deepEqual(selection, { address: USER, mailbox: "Work", since: Date.parse("2020-01-02T13:00Z") });
    return Response.json({ deleted_mail: { keep_days: 14, folders: [folder], next: cursor ? null : 7 } });
  });
  const plan = fill(restoreDeleted(USER, "Work"), { since: "2020-01-02 14:00" });
  assert.deepEqual(await plan.run(), { days: 14, rows: [{ ...folder, restored: 4, present: 2 }] });
});

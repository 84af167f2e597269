import assert from "node:assert/strict";
import { test } from "node:test";
import { forwardingState, loginBars, maySwitchLogin } from "../../src/console/pages/accounts/account-state.ts";

test("login state names the disabling authority and a suspended domain", () => {
  assert.deepEqual(loginBars({ enabled: true }), []);
  assert.deepEqual(loginBars({ enabled: false, disabled_by: "site", team: true }), ["team mailbox"]);
  assert.deepEqual(loginBars({ enabled: true, domain_suspended: true }), ["domain suspended"]);
  assert.deepEqual(loginBars({ enabled: false, disabled_by: "site" }), ["disabled by the site"]);
});

test("forwarding state includes its suspension", () => {
  const forwarding = { targets: ["cat@home.test"], keep_copy: false };
  assert.equal(forwardingState({ forwarding, forwarding_problems: [] }), "cat@home.test");
  assert.equal(forwardingState({ forwarding, forwarding_problems: ["suspended"] }), "cat@home.test (suspended)");
});

test("only a site-wide role may enable an account that the site disabled", () => {
  assert.equal(maySwitchLogin({ disabled_by: "site" }, ["a.test"]), false);
  assert.equal(maySwitchLogin({ disabled_by: "site" }, null), true);
  assert.equal(maySwitchLogin({ disabled_by: "domain" }, ["a.test"]), true);
});

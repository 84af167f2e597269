/** Reasons for verdicts, blocked senders, and the console's daily counts. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { dailyTotals } from "../../src/console/pages/daily-totals.ts";
import { blockedSenders, withBlocked, withoutBlocked } from "../../src/mail/blocked-senders.ts";
import { spamVerdict } from "../../src/mail/spam-verdict.ts";

const RECEIVED = { name: "Received", value: " from a.example ([192.0.2.1])\r\n\tby mx.example.org with ESMTP id 1" };
const RESULTS = { name: "Authentication-Results", value: " mx.example.org; spf=pass" };

function status(verdict: string, score: number, tests: string) {
  return { name: "X-Spam-Status", value: ` ${verdict}, score=${score} required=5.0\r\n\ttests=${tests}` };
}

test("a verdict is explained by what decided it", () => {
  for (const [verdict, score, tests, reason] of [
    ["Yes", 7, "SPF_FAIL=2.0,\r\n\tBAYES_JUNK=6.0,GOOD_REPUTATION=-1.0 bayes=0.99", "wording"],
    ["Yes", 5, "BAYES_LIKELY_JUNK=4.0,REPORTED_SENDER=1.0", "reportedSender"],
    ["Yes", 5, "NO_DATE=1.0,LISTED_BL_EXAMPLE=4.0", "listed"],
    ["Yes", 5, "RULE_OF_A_LATER_RELEASE=5.0", "signs"],
    ["Yes", 3, "DMARC_QUARANTINE=3.0", "forged"],
    ["Yes", 2, "SPF_FAIL=2.0,CONTACT=0.0 rspamd=add_header", "otherFilter"],
    ["Yes", 0, "none upstream=spam", "otherFilter"],
    ["No", 0, "BAYES_JUNK=6.0,CORRESPONDENT=-6.0", "correspondent"],
    ["No", 6, "BAYES_JUNK=6.0 rule=allow", "allowed"],
    ["No", 0, "none", "fewSigns"],
  ] as const) {
    const expected = { isSpam: verdict === "Yes", reason, warning: undefined };
    assert.deepEqual(spamVerdict([RECEIVED, RESULTS, status(verdict, score, tests)]), expected, tests);
  }
});

test("only the server's own spam status counts", () => {
  const [own, foreign] = [status("No", 1.5, "FROM_NAME_COLLEAGUE=1.5"), status("No", 0, "CONTACT=0.0")];
  assert.equal(spamVerdict([RECEIVED, RESULTS, own, RECEIVED, RESULTS, foreign])?.warning, "senderNamesColleague");
  const submitted = { ...RECEIVED, value: RECEIVED.value.replace("ESMTP", "ESMTPSA") };
  for (const above of [[], [RECEIVED], [RECEIVED, RECEIVED, RESULTS], [submitted, RESULTS]]) {
    assert.equal(spamVerdict([...above, foreign]), null);
  }
});

test("blocked senders share the first rule, which goes with the last of them", () => {
  // An earlier release has turned the rule off, so it is the user's now.
  const before = withBlocked([], "old@a.example", "J").map((rule) => ({ ...rule, isEnabled: false }));
  const addresses = ["B@a.example", "a@a.example", "b@A.example"];
  const rules = addresses.reduce((rules, address) => withBlocked(rules, address, "J"), before);
  assert.deepEqual([blockedSenders(rules), rules.slice(1)], [["a@a.example", "b@a.example"], before]);
  assert.notEqual(rules[0]?.id, rules[1]?.id);
  assert.deepEqual(addresses.reduce(withoutBlocked, rules), before);
});

test("daily totals follow local days and keep gaps", () => {
  const at = (day: number, hour: number, count: number | null) => ({
    time: new Date(2026, 2, day, hour).toISOString(),
    count,
  });
  const points = [at(1, 0, null), at(1, 2, 1), at(1, 4, null), at(1, 23, 2), at(2, 0, null), at(3, 0, 0)];
  assert.deepEqual(dailyTotals(points, ["count"]), [at(1, 0, 3), at(2, 0, null), at(3, 0, 0)]);
});

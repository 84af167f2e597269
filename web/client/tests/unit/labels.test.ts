import assert from "node:assert/strict";
import { test } from "node:test";
import { keywordFor } from "../../src/mail/label-definitions.ts";
import { definitions, encodeKeyword, labelName, labelsOf } from "../../src/mail/labels.ts";
import { withoutLabel } from "../../src/mail/rule-checks.ts";
import { type Action, generateScript, parseScript, type Rule } from "../../src/mail/rule-script.ts";
import { isLabelQuery, labelTerm, replaceLabel } from "../../src/search/label-terms.ts";
import { Query } from "../../src/search/query.ts";

definitions.value = [{ keyword: "hr", name: "Staff EU", color: "red" }];

test("a reserved word is a name, but other clients' keyword of that name is no label", () => {
  for (const name of ["Old", "junk", "NonJunk", "Forwarded", "constructor", "__proto__"]) {
    const keyword = encodeKeyword(name) ?? "";
    assert.ok(!(keyword in {}));
    assert.deepEqual(labelsOf([{ keywords: { [keyword]: true, old: true } }]).map(labelName), [name.toLowerCase()]);
  }
  assert.equal(encodeKeyword("$seen"), null);
});

test("a name finds its label in any case, and never takes the keyword of a renamed one", () => {
  const names = ["staff eu", "Büro", "HR", "a=b", "New"];
  const keywords = names.map((name) => keywordFor(name, ["hr", "b=c3=bcro", "a=b"]));
  assert.deepEqual(keywords, ["hr", "b=c3=bcro", "hr-2", "a=b", "new"]);
});

test("a search finds a renamed label by both names", () => {
  for (const query of [labelTerm("hr"), 'label:"STAFF eu"', "label:HR"]) {
    assert.deepEqual(new Query(query, []).filter, { hasKeyword: "hr" });
    assert.ok(isLabelQuery(`${query} in:anywhere`, "hr"));
    assert.ok(!isLabelQuery(`-${query}`, "hr") && !isLabelQuery(`${query} x`, "hr"));
  }
  assert.equal(replaceLabel("hr -label:hr label:(x OR HR) keyword:HR", "hr", "L"), "hr -L label:(x OR L) L");
});

test("a keyword in modified UTF-7 is decoded, and its label can be renamed", (context) => {
  const [keyword, before] = ["b&apw-ro", definitions.value];
  context.after(() => (definitions.value = before));
  const keywords = [keyword, "&auia8w-d&axo-", "&beaemaqxbd4eqgqw-", "r&d-team", "q&amp-a"];
  assert.deepEqual(keywords.map(labelName), ["büro", "łódź", "работа", "r&d-team", "q&amp-a"]);
  assert.ok(isLabelQuery(labelTerm(keyword), keyword));
  definitions.value = [{ keyword, name: "Büro", color: "none" }];
  assert.equal(keywordFor("büro", [keyword]), keyword);
  assert.equal(labelTerm(keyword), 'label:"Büro"');
  assert.deepEqual(new Query(labelTerm(keyword), []).filter, { hasKeyword: keyword });
});

test("a rule adds a label, and loses only that action when the label is deleted", () => {
  const label: Action = { type: "label", keyword: "hr" };
  const rule: Rule = {
    id: "r",
    name: "R",
    isEnabled: true,
    match: "all",
    conditions: [],
    actions: [label],
    stop: true,
  };
  const script = generateScript({ include: null, rules: [rule] });
  assert.match(script, /format 3.*"imap4flags".*addflag "hr";/s);
  assert.deepEqual(parseScript(script)?.rules, [rule]);
  assert.deepEqual(withoutLabel(rule, "other"), rule);
  const plain = { ...rule, stop: false };
  assert.deepEqual(withoutLabel(plain, "hr"), { ...plain, isEnabled: false });
  for (const effective of [rule, { ...plain, neverJunk: true }]) {
    const rules = [withoutLabel(effective, "hr")];
    assert.deepEqual(parseScript(generateScript({ include: null, rules }))?.rules, [{ ...effective, actions: [] }]);
  }
  const star: Action = { type: "star" };
  assert.deepEqual(withoutLabel({ ...rule, actions: [label, star] }, "hr"), { ...rule, actions: [star] });
});

test("Thunderbird's built-in tags are labels", () => {
  const labels = labelsOf([{ keywords: { $label1: true, $label4: true, $seen: true } }]);
  assert.deepEqual(labels.map(labelName), ["Important", "To do"]);
  assert.equal(keywordFor("important", labels), "$label1");
  assert.deepEqual(new Query(labelTerm("$label1"), []).filter, { hasKeyword: "$label1" });
});

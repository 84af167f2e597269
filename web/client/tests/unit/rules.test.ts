import assert from "node:assert/strict";
import { test } from "node:test";
import type { Mailbox } from "../../src/jmap/types.ts";
import { matchesNoAddress, normalizeRule, rulesOverRedirectLimit } from "../../src/mail/rule-checks.ts";
import { deletionObstacle, folderPaths, missingFolders, relinkFolders } from "../../src/mail/rule-folders.ts";
import {
  type Condition,
  generateScript,
  lacksSpamGuard,
  parseScript,
  quote,
  type Rule,
  type RuleSet,
  ruleAtLine,
} from "../../src/mail/rule-script.ts";
import { endOfDay, firstDay, lastDay, startOfDay, vacationStatus } from "../../src/mail/vacation.ts";

const when = (field: Condition["field"], operator: Condition["operator"], value: string, header = ""): Condition => ({
  field,
  header,
  operator,
  value,
});

function rule(parts: Partial<Rule>): Rule {
  return { id: "r", name: "R", isEnabled: true, match: "all", conditions: [], actions: [], stop: false, ...parts };
}

const code = (...rules: Rule[]) =>
  generateScript({ include: null, rules })
    .split("\r\n")
    .filter((line) => line && !line.startsWith("#"));

const SAMPLE: RuleSet = {
  include: "roundcube",
  rules: [
    rule({
      id: "a",
      name: "Bills",
      match: "any",
      conditions: [when("from", "endsWith", "@bank.example"), when("body", "contains", "Rechnung für")],
      actions: [{ type: "move", mailboxId: "M7", path: "Home/Bills" }, { type: "markRead" }],
      stop: true,
    }),
    rule({ id: "b", isEnabled: false, actions: [{ type: "star" }] }),
    rule({
      id: "c",
      actions: [
        { type: "forward", address: "ben@example.org" },
        { type: "copy", mailboxId: "M8", path: "All" },
        { type: "star" },
      ],
    }),
  ],
};

const [MATCHED, STOPPED] = [`\${matched}`, `\${stopped}`];

/** Users have scripts in this format. If it changes, the webmail no longer recognises them. */
const FORMAT_1 =
  String.raw`# Mailrook webmail rules, format 1. After any edit, the webmail treats this script as read-only.
require ["body", "copy", "fileinto", "imap4flags", "include", "variables"];

# include: "roundcube"
include :personal :optional "roundcube";

# rule: {"id":"a","name":"Bills","isEnabled":true,"match":"any","conditions":[{"field":"from","header":"","operator":"endsWith","value":"@bank.example"},{"field":"body","header":"","operator":"contains","value":"Rechnung für"}],"actions":[{"type":"move","mailboxId":"M7","path":"Home/Bills"},{"type":"markRead"}],"stop":true}
if anyof (address :matches "from" "*@bank.example", body :text :contains "Rechnung für") {
  addflag "\\Seen";
  set "matched" "${MATCHED}<1>";
  set "stopped" "yes";
}

# rule: {"id":"b","name":"R","isEnabled":false,"match":"all","conditions":[],"actions":[{"type":"star"}],"stop":false}

# rule: {"id":"c","name":"R","isEnabled":true,"match":"all","conditions":[],"actions":[{"type":"forward","address":"ben@example.org"},{"type":"copy","mailboxId":"M8","path":"All"},{"type":"star"}],"stop":false}
if allof (string :is "${STOPPED}" "", true) {
  redirect :copy "ben@example.org";
  addflag "\\Flagged";
  set "matched" "${MATCHED}<3>";
}

# Folders of the matching rules
if string :contains "${MATCHED}" "<3>" {
  fileinto :copy "All";
}
if string :contains "${MATCHED}" "<1>" {
  fileinto "Home/Bills";
}
`.replaceAll("\n", "\r\n");

test("format 1 is written and read byte for byte", () => {
  assert.equal(generateScript(SAMPLE), FORMAT_1);
  assert.deepEqual(parseScript(FORMAT_1), SAMPLE);
  assert.deepEqual(parseScript(generateScript({ include: null, rules: [] })), { include: null, rules: [] });
});

const SAMPLE_2: RuleSet = {
  include: null,
  rules: [
    rule({
      id: "a",
      conditions: [when("subject", "notContains", "für")],
      actions: [{ type: "move", mailboxId: "M7", path: "Bank" }],
      stop: true,
      neverJunk: false,
    }),
    rule({ id: "b", conditions: [when("from", "is", "a@b.example")], actions: [{ type: "star" }], neverJunk: true }),
  ],
};

const FORMAT_2 =
  String.raw`# Mailrook webmail rules, format 2. After any edit, the webmail treats this script as read-only.
require ["fileinto", "ihave", "imap4flags", "spamtestplus", "variables"];

# rule: {"id":"a","name":"R","isEnabled":true,"match":"all","conditions":[{"field":"subject","header":"","operator":"notContains","value":"für"}],"actions":[{"type":"move","mailboxId":"M7","path":"Bank"}],"stop":true,"neverJunk":false}
if allof (not spamtest :percent :is "100", not anyof (header :contains "subject" "für", allof (ihave "comparator-i;unicode-casemap", header :comparator "i;unicode-casemap" :contains "subject" "für"))) {
  set "matched" "${MATCHED}<1>";
  set "stopped" "yes";
}

# rule: {"id":"b","name":"R","isEnabled":true,"match":"all","conditions":[{"field":"from","header":"","operator":"is","value":"a@b.example"}],"actions":[{"type":"star"}],"stop":false,"neverJunk":true}
if allof (string :is "${STOPPED}" "", address :is "from" "a@b.example") {
  addflag "\\Flagged";
  set "matched" "${MATCHED}<2>";
}

# Folders of the matching rules
if string :contains "${MATCHED}" "<1>" {
  fileinto "Bank";
}
elsif allof (string :contains "${MATCHED}" ["<2>"], spamtest :percent :is "100") {
  fileinto "INBOX";
}
`.replaceAll("\n", "\r\n");

test("format 2 skips spam unless a rule keeps it out of Junk, and ignores case beyond ASCII", () => {
  assert.equal(generateScript(SAMPLE_2), FORMAT_2);
  assert.deepEqual(parseScript(FORMAT_2), SAMPLE_2);
});

test("rules of format 1 are unchanged beside new ones, and those that file mail lack the spam guard", () => {
  const mixed = { ...SAMPLE, rules: [...SAMPLE.rules, ...SAMPLE_2.rules] };
  const script = generateScript(mixed);
  assert.deepEqual(parseScript(script), mixed);
  assert.ok(script.includes(FORMAT_1.slice(FORMAT_1.indexOf("# include"), FORMAT_1.indexOf("# Folders"))));
  assert.deepEqual(mixed.rules.map(lacksSpamGuard), [true, false, true, false, false]);
});

test("a message is filed after all flags are set, and moved only by the first matching rule", () => {
  const move = (path: string) => rule({ actions: [{ type: "move", mailboxId: path, path }] });
  assert.deepEqual(code(move("A"), move("B"), rule({ actions: [{ type: "markRead" }] })).slice(-8), [
    String.raw`  addflag "\\Seen";`,
    "}",
    `if string :contains "${MATCHED}" "<1>" {`,
    '  fileinto "A";',
    "}",
    `elsif string :contains "${MATCHED}" "<2>" {`,
    '  fileinto "B";',
    "}",
  ]);
});

test("a line of the script leads back to its rule", () => {
  const idAt = (text: string) =>
    ruleAtLine(SAMPLE, FORMAT_1.split("\r\n").findIndex((line) => line.includes(text)) + 1)?.id;
  assert.deepEqual(["require", "redirect", 'fileinto "Home', "fileinto :copy"].map(idAt), [undefined, "c", "a", "c"]);
});

test("address comparisons drop the display name, and refuse what no address can match", () => {
  const named = "Berg, Anna <anna@example.org> ";
  const input = rule({
    conditions: [when("from", "is", named), when("to", "endsWith", named), when("from", "contains", named)],
    actions: [{ type: "forward", address: named }],
  });
  const { conditions, actions } = normalizeRule(input);
  assert.deepEqual(
    conditions.map(({ value }) => value),
    ["anna@example.org", "anna@example.org", named.trim()],
  );
  assert.deepEqual(actions, [{ type: "forward", address: "anna@example.org" }]);
  assert.deepEqual(
    [...conditions, when("from", "endsWith", ".org"), when("subject", "is", "A b")].filter(matchesNoAddress),
    [],
  );
  const impossible = [
    when("from", "is", "Anna"),
    when("to", "isNot", "a@b.example, C <c@b.example>"),
    when("from", "startsWith", "Anna B"),
  ];
  assert.deepEqual(normalizeRule(rule({ conditions: impossible })).conditions.filter(matchesNoAddress), impossible);
});

test("forwards count against the limit together, unless an earlier rule stops or is off", () => {
  const forwarding = (id: string, addresses: string, parts: Partial<Rule> = {}) =>
    rule({ id, actions: [...addresses].map((address) => ({ type: "forward", address })), ...parts });
  const over = (...rules: Rule[]) => rulesOverRedirectLimit(rules, 2).map(({ id }) => id);
  assert.deepEqual(over(forwarding("1", "abc")), ["1"]);
  assert.equal(rulesOverRedirectLimit([forwarding("1", "ab")], 2, ["c"]).length, 1);
  assert.deepEqual(over(forwarding("1", "ab"), forwarding("2", "ba"), forwarding("3", "c")), ["3"]);
  assert.deepEqual(
    over(forwarding("1", "ab", { stop: true }), forwarding("2", "de", { isEnabled: false }), forwarding("3", "c")),
    [],
  );
});

test("a folder with mail or subfolders cannot be deleted", () => {
  const mailboxes = [
    { id: "A", totalEmails: 0 },
    { id: "B", parentId: "A", totalEmails: 1 },
    { id: "C", totalEmails: 0 },
  ] as Mailbox[];
  assert.deepEqual(
    mailboxes.map(({ id }) => deletionObstacle(id, mailboxes)),
    ["folderHasChildren", "folderNotEmpty", null],
  );
});

test("each condition becomes its Sieve test", () => {
  const cases: [Condition, string][] = [
    [when("from", "contains", "Anna"), 'header :contains "from" "Anna"'],
    [when("from", "is", "a@b.example"), 'address :is "from" "a@b.example"'],
    [when("to", "isNot", "a@b.example"), 'not address :is ["to", "cc"] "a@b.example"'],
    [when("subject", "notContains", "*?"), 'not header :contains "subject" "*?"'],
    [when("subject", "startsWith", "*?\\"), String.raw`header :matches "subject" "\\*\\?\\\\*"`],
    [when("list", "contains", "<l.example>"), 'header :contains "list-id" "<l.example>"'],
    [when("header", "is", "1", "X-Priority"), 'header :is "X-Priority" "1"'],
    [when("subject", "is", `$5 \${matched}`), `header :is "subject" "$5 $\${empty}{matched}"`],
    [when("size", "over", "0250"), "size :over 250000"],
    [when("size", "under", "1"), "size :under 1000"],
  ];
  for (const [condition, expected] of cases)
    assert.equal(code(rule({ conditions: [condition] }))[1], `if ${expected} {`);
  const both = [when("size", "over", "1"), when("size", "under", "2")];
  assert.equal(code(rule({ conditions: both }))[1], "if allof (size :over 1000, size :under 2000) {");
  assert.throws(() => code(rule({ conditions: [when("size", "over", "1 { discard; }")] })), /invalid size/);
});

test("user text stays inside its string or comment, and survives UTF-8", () => {
  assert.equal(quote('a"b\\c\r\n\0\ud800é😀'), '"a\\"b\\\\c    é😀"');
  const pieces = [
    '"',
    "\\",
    "\r\n",
    "\n",
    "\0",
    "\u2028",
    "\ud83d",
    "😀",
    "*/",
    "# rule: {}",
    "$",
    "{hex:22}",
    "; discard;",
    "$&",
  ];
  const build = (text: string): RuleSet => ({
    include: text,
    rules: [
      rule({
        id: text,
        name: text,
        conditions: [when("header", "endsWith", text, text), when("body", "contains", text)],
        actions: [
          { type: "move", mailboxId: text, path: text },
          { type: "forward", address: text },
        ],
      }),
    ],
  });
  // The lexical rules of RFC 5228 §8.1.
  const skeleton = (script: string) => script.replace(/#[^\0\r\n]*\r\n|"(?:[^\0\r\n"\\]|\\["\\])*"/g, "_");
  for (const text of pieces.flatMap((first) => pieces.map((second) => first + second))) {
    const script = Buffer.from(generateScript(build(text))).toString();
    assert.equal(skeleton(script), skeleton(generateScript(build("x"))), text);
    assert.deepEqual(parseScript(script), build(text));
  }
});

test("a script that differs in any byte belongs to another program", () => {
  const edits = [
    "",
    "keep;",
    `\ufeff${FORMAT_1}`,
    `${FORMAT_1}# my note\r\n`,
    FORMAT_1.trimEnd(),
    FORMAT_1.replaceAll("\r\n", "\n"),
    FORMAT_1.replace("format 1", "format 2"),
    FORMAT_1.replace('fileinto "Home/Bills"', 'fileinto "Home/Other"'),
    FORMAT_1.replace('"stop":true', '"stop":true,"colour":"red"'),
    FORMAT_1.replace('"name":"Bills"', '"name":{}'),
    FORMAT_1.replace('[{"type":"star"}]', '[{"type":"explode"}]'),
    FORMAT_1.replace("# rule: {", "# rule: {{"),
    FORMAT_1.replace('# include: "roundcube"', "# include: 5"),
  ];
  for (const edited of edits) assert.equal(parseScript(edited), null, edited);
});

test("a rule follows its folder's new path, unless the old path still exists", () => {
  const folder = (id: string, name: string, parentId: string | null = null) =>
    ({ id, name, parentId, role: null }) as Mailbox;
  const inbox = { ...folder("I", "Inbox"), role: "inbox" } as Mailbox;
  const filing = (mailboxId: string, path: string) => rule({ actions: [{ type: "move", mailboxId, path }] });
  const before = filing("B", "Home/Bills");
  const renamed = [inbox, folder("H", "House", "I"), folder("B", "Bills", "H")];
  assert.deepEqual(missingFolders(before, folderPaths(renamed)), ["Home/Bills"]);
  assert.deepEqual(relinkFolders(before, folderPaths(renamed)), filing("B", "INBOX/House/Bills"));
  assert.deepEqual(relinkFolders(before, folderPaths([...renamed, folder("N", "Home/Bills")])), before);
  assert.deepEqual(relinkFolders(before, folderPaths([inbox])), before);
});

test("out-of-office days are whole local days, also when daylight saving time changes", () => {
  process.env.TZ = "Europe/Berlin";
  assert.deepEqual(
    [startOfDay("2026-03-29"), endOfDay("2026-03-29")],
    ["2026-03-28T23:00:00Z", "2026-03-29T22:00:00Z"],
  );
  // Here, 6 September 2026 begins at 01:00.
  process.env.TZ = "America/Santiago";
  const [fromDate, toDate] = [startOfDay("2026-09-06"), endOfDay("2026-09-06")];
  assert.deepEqual([fromDate, toDate], ["2026-09-06T04:00:00Z", "2026-09-07T03:00:00Z"]);
  assert.deepEqual([firstDay(fromDate), lastDay(toDate)], ["2026-09-06", "2026-09-06"]);
  const vacation = { isEnabled: true, fromDate, toDate, subject: null, textBody: null, htmlBody: null };
  const times = [Date.parse(fromDate) - 1, Date.parse(fromDate), Date.parse(toDate) - 1, Date.parse(toDate)];
  assert.deepEqual(
    times.map((now) => vacationStatus(vacation, now)),
    ["scheduled", "on", "on", "ended"],
  );
  assert.equal(vacationStatus({ ...vacation, isEnabled: false }, Date.parse(fromDate)), "off");
});

import assert from "node:assert/strict";
import { test } from "node:test";
import { checkGuessed, readAccounts } from "../../src/console/pages/accounts/import-file.ts";
import { csvFile } from "../../src/csv.ts";

const firstAccount = (text: string) => readAccounts(text, "plaintext").rows[0]?.account;

test("account import reads a spreadsheet with a title, units and unknown columns", () => {
  const sheet =
    "Staff;;;;;;\r\nVorname;Name;E-Mail;Passwort;Quota (GB);Aktiv;Room\r\n\r\n" +
    'Zoë;Berg;zoe@a.test ;"grün;1";1,5;nein;4\r\n;;;;;;\r\n';
  const { rows, ignored } = readAccounts(sheet, "plaintext");
  const account = {
    address: "zoe@a.test",
    name: "Zoë Berg",
    password: { plaintext: "grün;1" },
    quota_bytes: 1_500_000_000,
    disabled: true,
  };
  assert.deepEqual(rows, [{ row: 4, address: "zoe@a.test", account }]);
  assert.deepEqual(ignored, ["Room"]);
});

test("account import fails a bad row alone, and quotes no password", () => {
  const text = [
    "address,password,quota,active",
    "a@a.test,hunter,2,1GB,yes",
    "hunter2,b@a.test,1GB,yes",
    "c@a.test,x,hunter2,yes",
    "d@a.test,x,1GB,hunter2",
    "e@a.test,{SSHA}hunter2,,yes",
    "f@a.test,****,,yes",
    "F@a.test,x,,yes",
    'g@a.test,"hunter2,,yes',
    "h@a.test,x,,yes",
  ].join("\n");
  const { rows } = readAccounts(text, "plaintext");
  const reasons = [/more cells/, /address/, /quota/, /state/, /hash/, /^$/, /row 7/, /double quote/];
  assert.equal(rows.length, reasons.length);
  for (const [at, reason] of reasons.entries()) assert.match(rows[at]?.failure ?? "", reason);
  assert.doesNotMatch(JSON.stringify(rows), /hunter|plaintext/);
  assert.deepEqual(readAccounts(text, "hash").rows[4]?.account?.password, { hash: "{SSHA}hunter2" });
});

test("account import does not take a hash for a plaintext password", () => {
  const bare = "address,password_hash\na@a.test,5f4dcc3b5aa765d61d8327deb882cf99\n";
  assert.throws(() => firstAccount(bare), /passwords are hashes/);
  assert.ok(readAccounts(bare, "hash").rows[0]?.account?.password);
  for (const hash of ["!$6$salt$digest", "$pbkdf2-sha256$29000$salt$digest"]) {
    assert.match(readAccounts(`address,password\na@a.test,${hash}\n`, "plaintext").rows[0]?.failure ?? "", /hash/);
  }
});

test("account import refuses files that are not tables of accounts", () => {
  assert.throws(() => firstAccount("a@a.test,secret\n"), /header row/);
  assert.throws(() => firstAccount("address,goto\nall@a.test,a@a.test\n"), /alias targets/);
  assert.throws(() => firstAccount("PK\x03\x04\0"), /Save the sheet as CSV/);
  assert.throws(() => firstAccount("address\n"), /no accounts/);
});

test("a name that looks like a formula is exported as text, and imported unchanged", () => {
  const name = '=HYPERLINK("x")';
  const file = csvFile([
    ["Account", "Name"],
    ["a@a.test", name],
  ]);
  assert.match(file, /"'=HYPERLINK/);
  assert.equal(firstAccount(file)?.name, name);
});

test("a row that begins with # and has an address is imported or reported", () => {
  const { rows } = readAccounts("team;address\n# note\n#N/A;a@x.org\n#Sales;b@x.org\n", "plaintext");
  const results = rows.map((row) => row.failure ?? row.address);
  assert.deepEqual(results, [
    "a@x.org",
    "the row begins with #, and may be commented out; correct it, or use the command line",
  ]);
});

test("a guessed encoding may affect only names, and passwords on which the code pages agree", () => {
  const check = (row: string) => checkGuessed(`email,password,name\n${row}\n`);
  assert.equal(check("a@a.test,secret,Hélène"), "");
  assert.equal(check("a@a.test,grün5€,A"), "");
  assert.match(check("a@a.test,Fu§,A"), /^Row 2/);
  for (const row of ["a@a.test,koèka,A", "è@a.test,secret,A", "a@è.test,secret,A"]) assert.match(check(row), /^Row 2/);
});

test("a password that a spreadsheet has rounded is not imported", () => {
  assert.equal(firstAccount("email,password\na@a.test,1.23457E+11\n"), undefined);
});

/** File names, keyboards, dates and phone numbers from around the world. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { csvFile } from "../../src/csv.ts";
import { archiveNamer } from "../../src/mail/archive-names.ts";
import { periodOf } from "../../src/search/dates.ts";
import { shortcutKey } from "../../src/shortcut-key.ts";
import { locale, shortDate, t } from "../../src/texts/index.ts";

test("names in an archive are distinct, and valid on any system", () => {
  const unique = archiveNamer();
  for (const [name, expected] of [
    ["é.txt", "é.txt"],
    ["E\u0301.txt", "É (2).txt"],
    ["é (2).txt", "é (2) (2).txt"],
    ["C:\\a/b.txt", "C__a_b.txt"],
    ["..", "_"],
    [".profile", "_.profile"],
    ["nul.tar.gz", "_nul.tar.gz"],
    ["a\u202etxt.exe", "a_txt.exe"],
    [`${"語".repeat(300)}.pdf`, `${"語".repeat(66)}.pdf`],
  ] as const)
    assert.equal(unique(name), expected);
});

test("shortcuts follow the character in Latin layouts, and the key's place in others", () => {
  for (const [key, code, shiftKey, expected] of [
    ["к", "KeyR", false, "r"],
    ["÷", "KeyI", true, "I"],
    ["ी", "KeyR", false, "r"],
    ["№", "Digit3", true, "#"],
    ["§", "Digit3", true, "§"],
    ["p", "KeyR", false, "p"],
    ["ğ", "KeyE", false, "ğ"],
    ["Dead", "KeyE", false, "Dead"],
  ] as const)
    assert.equal(shortcutKey({ key, code, shiftKey }), expected);
});

test("a search understands a date as the list shows it", () => {
  for (const tag of ["en-US", "nl", "de", "ar-EG", "ar-SA", "fa", "th", "ja", "bn", "sr"]) {
    locale.value = tag;
    assert.deepEqual(periodOf(shortDate("2020-03-04T12:00"), tag), periodOf("2020-03-04"), tag);
  }
});

test("numbers in texts have the region's format", () => {
  locale.value = "nl";
  assert.equal(t("contactCount", { count: 12_345 }), "Entries: 12.345");
});

test("CSV guards formulas, but not phone numbers", () => {
  assert.equal(csvFile([["+49 (30) 12-34", "+1+A1", "+1\n=A1"]]), "\ufeff+49 (30) 12-34,'+1+A1,\"'+1\n'=A1\"\r\n");
});

import assert from "node:assert/strict";
import { test } from "node:test";
import { domainToASCII } from "node:url";
import { withUnicode } from "../../src/console/kit/idn.ts";

test("an internationalized domain is shown in both forms", () => {
  for (const domain of ["bücher.example", "mail.grüße-aus-köln.example", "例え.テスト", "почта.рф", "مثال.إختبار"]) {
    const ascii = domainToASCII(domain);
    assert.equal(withUnicode(ascii), `${ascii} (${domain})`);
    assert.equal(withUnicode(`ann@${ascii}`), `ann@${ascii} (ann@${domain})`);
  }
});

test("local parts, ASCII names and invalid A-labels are shown unchanged", () => {
  const labels = ["axn--bcher-kva", "xn--", "xn--abc-", "xn--bcher-kv", `xn--${"9".repeat(50)}a`];
  for (const name of ["Domains", "xn--bcher-kva@example.org", ...labels.map((label) => `${label}.example`)])
    assert.equal(withUnicode(name), name);
});

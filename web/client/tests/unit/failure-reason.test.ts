import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { BY_PHRASE, BY_REASON, failureReason, reasonText } from "../../src/failure-reason.ts";
import { MethodError } from "../../src/jmap/connection.ts";
import { RequestRefused } from "../../src/jmap/http.ts";
import { RuleRefused } from "../../src/mail/filters.ts";
import { en } from "../../src/texts/en.ts";

const SERVER_FILES = [
  "accounts/auth/src/app_passwords.rs",
  "accounts/auth/src/browser_logins.rs",
  "accounts/sasl/src/password_quality.rs",
  "filter/sieve-store/src/error.rs",
  "filter/sieve-store/src/redirects.rs",
  "filter/sieve-store/src/settings.rs",
];

test("an error is explained by its type, without protocol text", () => {
  assert.equal(failureReason(new MethodError("forbidden", "mayAddItems is required")), en.forbidden);
  assert.equal(failureReason(new MethodError("overQuota", "over quota")), en.storageFull);
  const unknown = [new MethodError("serverFail", "shard 3"), new RequestRefused(500, "", ""), new TypeError("fetch")];
  for (const error of [...unknown, "text"]) assert.equal(failureReason(error), en.unexpectedError);
});

test("refusals of one type are told apart by their description", () => {
  const refused = (detail: string) => failureReason(new RequestRefused(409, "refused", detail));
  assert.equal(refused("the current password is incorrect"), en.wrongPassword);
  assert.equal(refused("too many incorrect codes: try again in an hour"), en.tooManyCodes);
  assert.equal(refused("a new reason"), en.forbidden);
  const sharing = MethodError.of({ type: "overQuota", reason: "limitReached" });
  assert.equal(failureReason(sharing), en.limitReached);
});

test("an error names the rule, address or file that it concerns", () => {
  assert.equal(
    failureReason(
      new RuleRefused("Bills", new MethodError("invalidSieve", "the address bne@example.org does not exist")),
    ),
    "Rule “Bills”: There is no mailbox for bne@example.org. Check the spelling.",
  );
  assert.match(reasonText({ reason: "mailboxNotFound", name: "Bills" }), /folder “Bills” does not/);
  assert.match(
    failureReason(new RuleRefused("A", new MethodError("invalidSieve", "the domain of bob@gmail is incomplete"))),
    /bob@gmail is not an/,
  );
  assert.match(failureReason(new MethodError("fileNotCopied", "too many.txt")), /^too many\.txt could not be copied/);
});

test("the server still has the phrases that the client recognizes", () => {
  const root = join(process.env.MAILROOK_CLIENT_SOURCE ?? "src", "../../..");
  const source = SERVER_FILES.map((path) => readFileSync(join(root, path), "utf8")).join("");
  const withNames = ["the address {target} does not exist", "of {target} is incomplete"];
  for (const phrase of [...Object.keys(BY_PHRASE), ...withNames]) assert.ok(source.includes(phrase), phrase);
});

test("every reason that the server can send has a text", () => {
  const root = join(process.env.MAILROOK_CLIENT_SOURCE ?? "src", "../..");
  const source = readFileSync(join(root, "jmap/core/src/refusal_reason.rs"), "utf8");
  const variants = Array.from(
    source.matchAll(/^ {4}([A-Z])(\w+)/gm),
    ([, first, rest]) => `${first?.toLowerCase()}${rest}`,
  );
  assert.deepEqual(variants.sort(), Object.keys(BY_REASON).sort());
});

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { BY_REASON, failureReason, reasonText } from "../../src/failure-reason.ts";
import { MethodError } from "../../src/jmap/connection.ts";
import { RequestRefused } from "../../src/jmap/http.ts";
import { RuleRefused } from "../../src/mail/filters.ts";
import { en } from "../../src/texts/en.ts";

test("an error is explained by its type, without protocol text", () => {
  assert.equal(failureReason(new MethodError("forbidden", "mayAddItems is required")), en.forbidden);
  assert.equal(failureReason(new MethodError("overQuota", "over quota")), en.storageFull);
  const unknown = [new MethodError("serverFail", "shard 3"), new RequestRefused(500, "", ""), new TypeError("fetch")];
  for (const error of [...unknown, "text"]) assert.equal(failureReason(error), en.unexpectedError);
});

test("refusals of one type are told apart by their reason", () => {
  const refused = (reason: string) => failureReason(new RequestRefused(409, "refused", "", { reason }));
  assert.equal(refused("wrongPassword"), en.wrongPassword);
  assert.equal(refused("tooManyCodes"), en.tooManyCodes);
  assert.equal(refused("newReason"), en.forbidden);
  const sharing = MethodError.of({ type: "overQuota", reason: "limitReached" });
  assert.equal(failureReason(sharing), en.limitReached);
});

test("an error names the rule, address or file that it concerns", () => {
  assert.equal(
    failureReason(
      new RuleRefused(
        "Bills",
        MethodError.of({ type: "invalidSieve", reason: "unknownAddress", address: "bne@example.org" }),
      ),
    ),
    "Rule “Bills”: There is no mailbox for bne@example.org. Check the spelling.",
  );
  assert.match(reasonText({ reason: "mailboxNotFound", name: "Bills" }), /folder “Bills” does not/);
  assert.match(
    failureReason(
      new RuleRefused("A", MethodError.of({ type: "invalidSieve", reason: "incompleteDomain", address: "bob@gmail" })),
    ),
    /bob@gmail is not an/,
  );
  assert.match(failureReason(new MethodError("fileNotCopied", "too many.txt")), /^too many\.txt could not be copied/);
});

test("every reason that the server can send has a text", () => {
  const root = join(process.env.MAILROOK_CLIENT_SOURCE ?? "src", "../..");
  const source = readFileSync(join(root, "jmap/core/src/refusal_reason.rs"), "utf8");
  const variants = Array.from(
    source.matchAll(/^ {4}([A-Z])(\w+)/gm),
    ([, first, rest]) => `${first?.toLowerCase()}${rest}`,
  );
  const auth = readFileSync(join(root, "server/src/auth/refusal.rs"), "utf8");
  const logins = Array.from(auth.matchAll(/CredentialRefusal::.* => "(\w+)"/g), ([, name]) => name);
  assert.deepEqual([...new Set([...variants, ...logins])].sort(), Object.keys(BY_REASON).sort());
});

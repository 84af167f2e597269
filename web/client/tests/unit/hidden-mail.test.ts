import assert from "node:assert/strict";
import { test } from "node:test";
import { hiddenMailWarning } from "../../src/console/pages/parts/hidden-mail.ts";

test("a new account draws a warning only in a domain with a back end", async () => {
  async function* domains() {
    yield { domain: "a.test", backend: "old" };
    yield { domain: "b.a.test" };
  }
  assert.match(await hiddenMailWarning("u@a.test", domains()), /backend assign old u@a.test/);
  assert.equal(await hiddenMailWarning("u@b.a.test", domains()), "");
});

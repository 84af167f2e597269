import assert from "node:assert/strict";
import { readdirSync, readFileSync, realpathSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";

const source = process.env.MAILROOK_CLIENT_SOURCE ?? "";
const root = join(source, "../../..");

test("src/console/manual links to every guide that a health check names", () => {
  const code = ["admin/doctor/src", "admin/health/src", "store/placement/src"].flatMap((folder) =>
    readdirSync(join(root, folder), { recursive: true, encoding: "utf8" })
      .filter((name) => name.endsWith(".rs"))
      .map((name) => readFileSync(join(root, folder, name), "utf8")),
  );
  const named = [...code.join().matchAll(/docs\/((?:guides|start)\/[\w/-]+)\.md/g)];
  assert.ok(named.length > 0);
  for (const [path, page = ""] of named) {
    assert.equal(
      realpathSync(join(source, "console/manual", page.replace(/\W/g, "_"))),
      realpathSync(join(root, path)),
    );
  }
});

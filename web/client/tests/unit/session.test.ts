import assert from "node:assert/strict";
import { test } from "node:test";
import { withOrigin } from "../../src/jmap/session.ts";

test("session URLs get the page's origin and keep their templates", () => {
  const at = (origin: string) => ({
    apiUrl: `${origin}/jmap/api`,
    uploadUrl: `${origin}/jmap/upload/{accountId}`,
    downloadUrl: `${origin}/jmap/download/{blobId}?accept={type}`,
    eventSourceUrl: `${origin}/jmap/events?types={types}`,
  });
  const own = "https://mail.test:8443";
  for (const reported of [own, "https://mail.test", "https://[::1]:8080"]) {
    assert.deepEqual(withOrigin(at(reported) as never, own), at(own));
  }
});

import assert from "node:assert/strict";
import { test } from "node:test";
import type { StoredDraft } from "../../src/mail/composition.ts";
import { openDraft, sealDraft } from "../../src/mail/sealed-drafts.ts";
import { Cipher } from "../../src/session/cipher.ts";
import { Vault } from "../../src/session/vault.ts";

const vaultOf = async (accountId: string, letter: string) =>
  new Vault(accountId, await Cipher.of(btoa(letter.repeat(32))));

const STORED = { draft: { subject: "Plan" }, emailId: "e1", sending: { sendAt: new Date(5_000) } } as StoredDraft;

test("a sealed draft opens only with its owner's key, and keeps its dates", async () => {
  const sealed = await sealDraft(await vaultOf("a1", "k"), STORED);
  assert.deepEqual(await openDraft(await vaultOf("a1", "k"), sealed), STORED);
  await assert.rejects(openDraft(await vaultOf("a1", "x"), sealed));
});

test("an entry that is removed while it is being decrypted stays removed", async () => {
  const map = new Map<string, string>();
  const value = {
    getItem: (key: string) => map.get(key) ?? null,
    setItem: map.set.bind(map),
    removeItem: map.delete.bind(map),
  };
  Object.defineProperty(globalThis, "localStorage", { value });
  const vault = await vaultOf("a1", "k");
  assert.ok(await vault.setItem("senders", "ben"));
  const loading = vault.load("senders");
  vault.removeItem("senders");
  await loading;
  assert.equal(vault.getItem("senders"), null);
});

test("in a restored account, a draft neither replaces mail nor sends itself", async () => {
  const sealed = await sealDraft(await vaultOf("a1", "k"), STORED);
  const { draft, emailId, sending, isStale } = await openDraft(await vaultOf("a2", "k"), sealed);
  assert.deepEqual([draft.subject, emailId, sending, isStale], ["Plan", null, null, true]);
});

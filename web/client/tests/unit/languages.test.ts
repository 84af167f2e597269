import assert from "node:assert/strict";
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { en } from "../../src/texts/en.ts";

const folder = join(process.env.MAILROOK_CLIENT_SOURCE ?? "src", "texts/languages");

const placeholders = (texts: Record<string, string>) =>
  Object.fromEntries(Object.entries(texts).map(([key, text]) => [key, [...new Set(text.match(/\{\w+\}/g))].sort()]));

test("German addresses the user formally", () => {
  const texts = Object.values<string>(JSON.parse(readFileSync(join(folder, "de.json"), "utf8")));
  const informal = /(?<!\p{L})(du|dich|dir|dein\p{L}*|gib|wähle|versuche es|sichern|gesichert)(?!\p{L})/iu;
  assert.deepEqual(
    texts.filter((text) => informal.test(text)),
    [],
  );
});

test("each translation has the English keys and placeholders", () => {
  const names = readdirSync(folder);
  assert.ok(names.includes("de.json"));
  for (const name of names) {
    const texts = JSON.parse(readFileSync(join(folder, name), "utf8").trim());
    assert.deepEqual({ [name]: placeholders(texts) }, { [name]: placeholders(en) });
  }
});

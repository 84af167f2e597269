/** Loads and changes the labels' names and colours, which the server stores; see docs/reference/jmap.md. */
import { type Arguments, FILTER_CAPABILITIES, MethodError } from "../jmap/connection.ts";
import { writeStored } from "../jmap/storage.ts";
import type { GetResponse, SetError, SetResponse } from "../jmap/types.ts";
import { vault } from "../session/vault.ts";
import {
  definitionOf,
  definitions,
  definitionsKey,
  encodeKeyword,
  isSameName,
  keywordOfLabel,
  type LabelDefinition,
  labelName,
} from "./labels.ts";
import type { MailStore } from "./store.ts";

/** Counts loads and changes, so that a response cannot undo a later one. */
let generation = 0;

const isSupported = ({ connection }: MailStore) => FILTER_CAPABILITIES.Forwarding in connection.session.capabilities;

/** The keyword of the label with this name, or else one that no label of `known` has. Null for an invalid name. */
export function keywordFor(name: string, known: string[]): string | null {
  const existing = [keywordOfLabel(name) ?? "", ...known].find(
    (keyword) => keyword && isSameName(labelName(keyword), name) && known.includes(keyword),
  );
  let keyword = encodeKeyword(name);
  // A renamed label keeps the keyword of its first name.
  for (let number = 2; keyword && known.includes(keyword); number++)
    keyword = encodeKeyword(`${name.trim()}-${number}`);
  return existing ?? keyword;
}

export async function loadDefinitions(store: MailStore): Promise<void> {
  if (!isSupported(store)) return;
  const load = ++generation;
  await store.outbox.idle(true);
  const { list } = await store.connection.separateBatch().call<GetResponse<LabelDefinition>>("Label/get", { ids: null })
    .result;
  if (load === generation) show(store, list);
}

/** Shows a definition at once, and stores it. It replaces the keyword's earlier one. */
export function define(store: MailStore, { keyword, name, color }: LabelDefinition): Promise<void> {
  const label = { keyword, name: name.trim(), color };
  return change(store, keyword, [{ ...definitionOf(keyword), ...label }], { create: { label } });
}

export async function removeDefinition(store: MailStore, keyword: string): Promise<void> {
  if (!definitionOf(keyword)) return;
  if (!definitionOf(keyword)?.id) await loadDefinitions(store);
  await change(store, keyword, [], { destroy: [definitionOf(keyword)?.id ?? []].flat() });
}

async function change(store: MailStore, keyword: string, shown: LabelDefinition[], args: Arguments): Promise<void> {
  generation += 1;
  show(store, [...definitions.peek().filter((other) => other.keyword !== keyword), ...shown]);
  if (!isSupported(store)) return;
  const [[name, result] = []] = await store.outbox.send((batch) => batch.call("Label/set", args));
  await loadDefinitions(store);
  const { notCreated, notDestroyed } = result as Partial<SetResponse<LabelDefinition>>;
  const errors = name === "error" ? [result as unknown as SetError] : Object.values({ ...notCreated, ...notDestroyed });
  // Another browser may have removed the label already.
  const refusal = errors.find(({ type }) => type !== "notFound");
  if (refusal) throw MethodError.of(refusal);
}

function show({ connection }: MailStore, list: LabelDefinition[]): void {
  // A change restarts an open search for a label. And another user may have signed in since the request.
  if (JSON.stringify(list) === JSON.stringify(definitions.peek()) || vault.accountId !== connection.accountId) return;
  definitions.value = list;
  writeStored(vault, definitionsKey(connection.accountId), list);
}

/** Aliases, catch-alls and settings that depend on an address. Previews read them; pages never do. */
import type { DependentSettings, DomainInfo } from "../../api-types.ts";
import { call } from "../../kit/index.ts";
import { eachAlias, eachDomain } from "./lists.ts";
import { TitledList } from "./notices.tsx";

/** Finds the aliases and catch-alls that point to an address or a subaddress of it, also in an alias domain. */
export async function findReferences(address: string) {
  const domains = new Map<string, DomainInfo>();
  for await (const info of eachDomain()) domains.set(info.domain, info);
  const canonical = (text: string) =>
    text.toLowerCase().replace(/[^@]*$/, (name) => domains.get(name)?.alias_of ?? name);
  const reaches = (target: string, base = address) =>
    [target, target.replace(/\+.*@/, "@")].map(canonical).includes(canonical(base));
  const shared: string[] = [];
  const sole: string[] = [];
  for await (const { alias, targets } of eachAlias()) {
    const count = targets.filter((target) => reaches(target)).length;
    if (count > 0) (count === targets.length ? sole : shared).push(alias);
  }
  const catchAlls = [...domains.values()].filter(
    ({ catch_all }) => catch_all && [address, ...sole].some((base) => reaches(catch_all, base)),
  );
  return { shared, sole, catchAlls: catchAlls.map(({ domain }) => domain) };
}

export async function addressSettings(addresses: string[], forwardings: boolean): Promise<DependentSettings> {
  return (await call("lifecycle/address-settings", { addresses, forwardings })).lifecycle_reply.settings;
}

export function RemovedSettings({ settings: { attached, mentions } }: { settings: DependentSettings }) {
  if (attached.length + mentions.length === 0) return <p>No grant or setting depends on it.</p>;
  return (
    <>
      <TitledList title="Grants and settings also removed" items={attached} />
      <TitledList title="Settings and mail that still refer to it" items={mentions} />
    </>
  );
}

/** Describes the side effects of removing an account or an alias. */
export async function previewRemoval(address: string, kind: "account" | "alias") {
  const { shared, sole, catchAlls } = await findReferences(address);
  const isAccount = kind === "account";
  const settings = await addressSettings(isAccount ? [address, ...sole] : [address], true);
  return (
    <div class="stack">
      <TitledList
        title={isAccount ? "Aliases that lose this target" : "Aliases that keep a dangling target"}
        items={shared}
      />
      <TitledList
        title={`Aliases that have no other target, and ${isAccount ? "are left empty for their settings, or removed too" : "will reject all mail"}`}
        items={sole}
      />
      <TitledList title="Domains whose catch-all stops working" items={catchAlls} />
      <RemovedSettings settings={settings} />
    </div>
  );
}

/** Scope of a setting: the site, a domain or an account, typed into one field. */
import type { RoleGrant } from "../../api-types.ts";
import { type Argument, type Field, option, session } from "../../kit/index.ts";

export interface SettingScope {
  domain?: string | null;
  account?: string | null;
}

/** True if the administrator has one of these roles. For operations whose permission depends on the request. */
export function hasRole(...roles: RoleGrant["role"][]): boolean {
  return roles.some((role) => role === session.value?.grant.role);
}

export function scopeField(current?: SettingScope): Field {
  const domains = session.value?.grant.domains;
  return {
    name: "scope",
    label: "Applies to",
    initial: current?.account ?? current?.domain ?? domains?.[0],
    optional: !domains,
    hint: domains
      ? "One of your domains, or an account."
      : "A domain or an account. Leave it empty for the whole site.",
  };
}

export function parseScope(text: string | undefined): SettingScope {
  const name = text?.replace(/^@/, "");
  if (!name || name === "site") return {};
  return name.includes("@") ? { account: name } : { domain: name };
}

export function scopeName(scope: SettingScope): string {
  return scope.account ?? scope.domain ?? "the whole site";
}

export function scopeOptions(scope: SettingScope): Argument[] {
  return [option("--domain", scope.domain), option("--account", scope.account)];
}

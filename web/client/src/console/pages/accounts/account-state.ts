/** Texts for the state of an account's logins and forwarding. */
import type { AccountInfo, AccountSieveInfo } from "../../api-types.ts";

const AUTHORITIES = { site: "the site", domain: "an administrator of the domain", ldap: "the LDAP sync" };

/** Returns the reasons why an account cannot log in; none if it can. */
export function loginBars(
  account: Pick<AccountInfo, "enabled" | "disabled_by" | "domain_suspended" | "team">,
): string[] {
  const bars: string[] = [];
  if (account.team) bars.push("team mailbox");
  else if (!account.enabled)
    bars.push(account.disabled_by ? `disabled by ${AUTHORITIES[account.disabled_by]}` : "disabled");
  if (account.domain_suspended) bars.push("domain suspended");
  return bars;
}

/** Lists the forwarding targets, with anything that keeps mail from them. */
export function forwardingState(sieve: Pick<AccountSieveInfo, "forwarding" | "forwarding_problems">): string {
  const targets = sieve.forwarding.targets.join(", ") || "off";
  return sieve.forwarding_problems?.length ? `${targets} (${sieve.forwarding_problems.join("; ")})` : targets;
}

/** False if the site has disabled the account, and the role is limited to `domains`. */
export function maySwitchLogin(account: Pick<AccountInfo, "disabled_by">, domains?: string[] | null): boolean {
  return account.disabled_by !== "site" || !domains;
}

/** Names and descriptions of the roles. */
import type { Role, RoleGrant } from "./api-types.ts";

export const ROLES: Record<Role, { title: string; may: string }> = {
  "read-only": { title: "Read-only", may: "look things up, without message content or secrets" },
  "help-desk": { title: "Help desk", may: "look things up, reset passwords, end sessions and retry queued mail" },
  domain: { title: "Domain administrator", may: "manage accounts, aliases, rules and queued mail" },
  site: { title: "Site administrator", may: "do everything, including read mail and appoint administrators" },
};

export const scopeOf = ({ domains }: RoleGrant) => (domains ? domains.join(", ") || "no domain" : "all domains");

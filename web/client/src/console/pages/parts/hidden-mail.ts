/** Warning for a new account that takes its address over from the domain's back end. */
import type { DomainInfo } from "../../api-types.ts";

export async function hiddenMailWarning(
  user: string,
  domains: AsyncIterable<Pick<DomainInfo, "domain" | "backend">>,
): Promise<string> {
  for await (const { domain, backend } of domains) {
    if (!user.endsWith(`@${domain}`)) continue;
    if (!backend) break;
    return `${user} no longer sees any mail at back end ${backend}. To keep the user there, run: mailrook backend assign ${backend} ${user}`;
  }
  return "";
}

/** Paging of the API's lists. */
import type { AliasInfo, DomainInfo } from "../../api-types.ts";
import { call, type Field, parseTime } from "../../kit/index.ts";

/** Rows that a list requests at once. */
export const PAGE_ROWS = 50;

/** Returns the cursor that follows a page of at most `PAGE_ROWS` rows, unless it is the last page. */
export function cursorAfter<Row>(rows: Row[], key: (row: Row) => string): string | undefined {
  const last = rows.at(-1);
  return last && rows.length >= PAGE_ROWS ? key(last) : undefined;
}

/** Yields all domains, reading each page when it is needed. */
export async function* eachDomain(): AsyncGenerator<DomainInfo> {
  let after: string | undefined;
  do {
    const { domains } = await call("domain-list", { after });
    yield* domains;
    after = domains.at(-1)?.domain;
  } while (after);
}

/** Yields all aliases, reading each page when it is needed. */
export async function* eachAlias(): AsyncGenerator<AliasInfo> {
  let after: string | undefined;
  do {
    const { aliases } = await call("alias-list", { after });
    yield* aliases;
    after = aliases.at(-1)?.alias;
  } while (after);
}

/** Returns a parameter of the route's query, unless it is blank. */
export function queryText(query: URLSearchParams, name: string): string | undefined {
  return query.get(name)?.trim() || undefined;
}

/** Returns a parameter such as `2d` or `2026-12-01` in milliseconds since 1970. */
export function queryTime(query: URLSearchParams, name: string): number | undefined {
  const text = queryText(query, name);
  return text === undefined ? undefined : Date.parse(parseTime(text));
}

/** Turns a search into a list filter: `@example.org` is a domain, and other text the start of an address. */
export function addressFilter(search: string | undefined): { domain?: string; prefix?: string } {
  return search?.startsWith("@") ? { domain: search.slice(1) } : { prefix: search };
}

export const ADDRESS_SEARCH: Field = { name: "q", label: "Start of address, or @domain", optional: true };

/** Building blocks of the console's pages. */
export * from "./action.tsx";
export * from "./api.ts";
export * from "./command-line.ts";
export * from "./fields.tsx";
export * from "./format.ts";
export * from "./idn.ts";
export * from "./layout.tsx";
export * from "./load.tsx";
export * from "./paging.ts";
export * from "./router.ts";
export * from "./table.tsx";
export * from "./visible-text.ts";

// Builds the client into a folder: `node build.mjs [FOLDER]`, by default dist.
// `--test` runs the unit tests, `--test-browser [NAME…]` those in Chromium, `--trial [PORT]` serves the client with invented mail,
// `--bench webmail|console [SIZE…]` measures it against the program MAILROOK_BIN.
// `--screenshots` renews the README's pictures of the webmail, also with MAILROOK_BIN.
// `--failover-picture` renews its picture of a failover, likewise.
// `--console [PORT https://SERVER]` builds only the admin console, and serves it in front of a server's admin listener.
// A NAME that ends in `.test.ts` selects a file, also after `--test`.
import { spawnSync } from "node:child_process";
import { createHash } from "node:crypto";
import { copyFileSync, mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { basename, extname, join, resolve } from "node:path";
import { fileURLToPath } from "node:url";
import { brotliCompressSync, constants } from "node:zlib";
import { build } from "esbuild";
import { Marked } from "marked";

const home = fileURLToPath(new URL(".", import.meta.url));
/** The built client; `../../mailrook-dev` has it in its cache. */
const dist = process.env.MAILROOK_WEBMAIL || join(home, "dist");
const source = (path) => join(home, "src", path);

/** Source by which a policy allows the text of a page's element. */
function inlineSource(page, element) {
  const [, text] = new RegExp(`<${element}>(.*?)</${element}>`, "s").exec(page);
  return `'sha256-${createHash("sha256").update(text).digest("base64")}'`;
}

// The policy of the client's own page. `style-src-attr` is for the text that is being written.
const pagePolicy = (page) =>
  [
    "default-src 'none'",
    `script-src 'self' ${inlineSource(page, "script")}`,
    `style-src ${inlineSource(page, "style")}`,
    "style-src-attr 'unsafe-inline'",
    "img-src 'self' data: blob:",
    "connect-src 'self'",
    "frame-src 'self'",
    "worker-src 'self'",
    "manifest-src 'self'",
    "form-action 'self'",
    "base-uri 'none'",
    "frame-ancestors 'none'",
  ].join("; ");

/** Rights of the document that shows a message; the client's frame says the same. Never `allow-scripts`. */
const SANDBOX = "allow-same-origin allow-popups allow-popups-to-escape-sandbox";

/** Document that shows a message: its policy stands in it, and goes out as a header, too. */
const frames = {
  name: "frames",
  setup(builder) {
    builder.onLoad({ filter: /frames\/\w+\.html$/ }, ({ path }) => {
      const style = readFileSync(source("frames/frame.css"), "utf8").replace(/\s+/g, " ");
      const contents = readFileSync(path, "utf8").replace("<!-- STYLE -->", `<style>${style}</style>`);
      return { contents, loader: "file" };
    });
  },
};

/** The lazy chunk imports all other code, so esbuild emits that code as one file, not one per set of importers. */
const oneFirstFile = {
  name: "one first file",
  setup(builder) {
    builder.onLoad({ filter: /lazy-chunk\.ts$/ }, ({ path }) => ({
      contents: `import "../main.tsx";\n${readFileSync(path, "utf8")}`,
      loader: "ts",
    }));
  },
};

/** Puts the lazy chunk's styles into its script, so that both arrive together. */
const lazyStyles = {
  name: "lazy styles",
  setup(builder) {
    builder.onLoad({ filter: /lazy\.css$/ }, async ({ path }) => {
      const { outputFiles } = await build({ entryPoints: [path], bundle: true, minify: true, write: false });
      const contents = `const sheet = new CSSStyleSheet();
        sheet.replaceSync(${JSON.stringify(outputFiles[0].text)});
        document.adoptedStyleSheets = [sheet];`;
      return { contents, loader: "js" };
    });
  },
};

const options = {
  bundle: true,
  format: "esm",
  target: "es2022",
  jsx: "automatic",
  jsxImportSource: "preact",
  logLevel: "warning",
};

const iconLink = () =>
  `<link rel="icon" href="data:image/svg+xml,${encodeURIComponent(readFileSync(source("icon.svg"), "utf8"))}">`;

/** Writes the page. It has its styles and its icon in it, and names one script: each request costs a connection. */
function writePage(folder, outputs) {
  const [stub, { cssBundle, imports }] = Object.entries(outputs).find(([, of]) => of.entryPoint?.endsWith("main.tsx"));
  const parts = [
    ...imports.map(({ path }) => `<script type="module" src="${basename(path)}"></script>`),
    iconLink(),
    `<style>${readFileSync(cssBundle, "utf8")}</style>`,
  ];
  for (const path of [stub, ...Object.keys(outputs).filter((name) => name.endsWith(".css"))]) rmSync(path);
  const page = readFileSync(source("index.html"), "utf8").replace("<!-- PARTS -->", () => parts.join("\n"));
  writeFileSync(join(folder, "index.html"), page);
  return page;
}

/** Writes each translation under a name with its hash, and returns those names by language tag. */
function writeLanguages(folder) {
  const files = {};
  for (const name of readdirSync(source("texts/languages")).filter((name) => name.endsWith(".json"))) {
    const tag = basename(name, ".json");
    try {
      if (Intl.getCanonicalLocales(tag)[0] !== tag) throw new Error("name it like fr.json or pt-BR.json");
      const content = JSON.stringify(JSON.parse(readFileSync(source(`texts/languages/${name}`), "utf8").trim()));
      files[tag] = `${tag}-${createHash("sha256").update(content).digest("hex").slice(0, 8).toUpperCase()}.json`;
      writeFileSync(join(folder, files[tag]), content);
    } catch (error) {
      throw new Error(`src/texts/languages/${name}: ${error.message}`);
    }
  }
  return files;
}

/** Builds the workers that parse attachments, and returns their file names. */
async function buildParsers(folder) {
  const { metafile } = await build({
    ...options,
    entryPoints: ["calendar", "pdf", "unpack"].map((name) => source(`parsers/${name}.worker.ts`)),
    outdir: folder,
    entryNames: "[name]-[hash]",
    loader: { ".wasm": "binary", ".pfb": "binary" },
    minify: true,
    metafile: true,
    legalComments: "linked",
  });
  const names = Object.keys(metafile.outputs).flatMap((path) => (path.endsWith(".js") ? basename(path) : []));
  return Object.fromEntries(names.map((name) => [name.split(".")[0], name]));
}

const isParser = (name) => /\.worker-\w+\.js$/.test(name);

async function buildClient(folder) {
  rmSync(folder, { recursive: true, force: true });
  mkdirSync(folder, { recursive: true });
  const { metafile } = await build({
    ...options,
    entryPoints: [source("main.tsx")],
    outdir: folder,
    entryNames: "[name]-[hash]",
    chunkNames: "[name]-[hash]",
    assetNames: "[name]-[hash]",
    plugins: [frames, oneFirstFile, lazyStyles],
    loader: { ".svg": "dataurl" },
    splitting: true,
    minify: true,
    metafile: true,
    legalComments: "linked",
    define: {
      LANGUAGE_FILES: JSON.stringify(writeLanguages(folder)),
      PARSER_FILES: JSON.stringify(await buildParsers(folder)),
    },
  });
  const page = writePage(folder, metafile.outputs);
  for (const name of ["app.webmanifest", "icon.svg"]) copyFileSync(source(name), join(folder, name));
  // The parsers are large, and attachments cannot be read offline anyway.
  const files = readdirSync(folder).filter((name) => !name.endsWith(".txt") && !isParser(name));
  await build({
    ...options,
    entryPoints: [source("offline/worker.ts")],
    outfile: join(folder, "worker.js"),
    minify: true,
    define: {
      FILES: JSON.stringify(files.map((name) => (name === "index.html" ? "/" : `/${name}`))),
      VERSION: JSON.stringify(createHash("sha256").update(page).digest("hex").slice(0, 16)),
    },
  });
  finish(folder);
  await buildConsole(join(folder, "console"));
  return folder;
}

/** The policy of the console. Trusted Types without a policy make the browser refuse all HTML from strings. */
const consolePolicy = (page) =>
  [
    "default-src 'none'",
    `script-src ${inlineSource(page, "script")}`,
    `style-src ${inlineSource(page, "style")}`,
    "img-src data:",
    "connect-src 'self'",
    "form-action 'none'",
    "base-uri 'none'",
    "frame-ancestors 'none'",
    "require-trusted-types-for 'script'",
    "trusted-types 'none'",
  ].join("; ");

/** The manual's pages that the server's advice names. Each is a symbolic link, named after its path below `docs`. */
const manualPages = () => readdirSync(source("console/manual"));

/** Renders a page of the manual. Links and pictures become text, since the rest of the manual is not served. */
function manualPage(name) {
  const renderer = {
    link({ href, tokens }) {
      return /^https:/.test(href) ? false : this.parser.parseInline(tokens);
    },
    image({ tokens }) {
      return this.parser.parseInline(tokens);
    },
  };
  const text = new Marked({ renderer }).parse(readFileSync(source(`console/manual/${name}`), "utf8"));
  return readFileSync(source("console/manual.html"), "utf8").replace("<!-- TEXT -->", () => text);
}

const manualPolicy = (page) => `default-src 'none'; style-src ${inlineSource(page, "style")}; frame-ancestors 'none'`;

/** Builds the admin console as one file, so that it loads whole from any node, also during an upgrade. */
async function buildConsole(folder) {
  const { outputFiles } = await build({
    ...options,
    entryPoints: [source("console/main.tsx")],
    outdir: folder,
    format: "iife",
    define: { MANUAL_PAGES: JSON.stringify(manualPages()) },
    loader: { ".svg": "dataurl" },
    minify: true,
    write: false,
  });
  const output = (extension) => outputFiles.find(({ path }) => path.endsWith(extension)).text;
  const page = readFileSync(source("console/index.html"), "utf8")
    .replace("<!-- PARTS -->", () => `${iconLink()}\n<style>${output(".css")}</style>`)
    .replace("<!-- SCRIPT -->", () => `<script>${output(".js")}</script>`);
  rmSync(folder, { recursive: true, force: true });
  mkdirSync(folder, { recursive: true });
  writeFileSync(join(folder, "index.html"), page);
  for (const name of manualPages()) writeFileSync(join(folder, `${name}.html`), manualPage(name));
  finish(folder, (name, content) => (name === "index.html" ? consolePolicy(content) : manualPolicy(content)));
}

const MEDIA_TYPES = {
  ".html": "text/html; charset=utf-8",
  ".js": "text/javascript; charset=utf-8",
  ".json": "application/json",
  ".svg": "image/svg+xml",
  ".txt": "text/plain; charset=utf-8",
  ".webmanifest": "application/manifest+json",
};

/** Policy that a file is served with. A frame's stands in itself, too, for servers that send no such header. */
function policyOf(name, content) {
  // What the worker may do itself: fetch the client's files.
  if (name === "worker.js") return "default-src 'none'; connect-src 'self'";
  // A parser can load nothing. The decoders for scans in PDFs are built-in WebAssembly.
  if (isParser(name)) return `default-src 'none'${name.startsWith("pdf.") ? "; script-src 'wasm-unsafe-eval'" : ""}`;
  if (name === "index.html") return pagePolicy(content);
  const [, policy] = /Content-Security-Policy" content="([^"]+)"/.exec(content) ?? [];
  return policy
    ? `${policy}; frame-ancestors 'self'; sandbox ${SANDBOX}`
    : "default-src 'none'; style-src 'unsafe-inline'";
}

/** Brotli's best quality would take many seconds for pdf.js. */
const brotliOptions = (name) => (isParser(name) ? { params: { [constants.BROTLI_PARAM_QUALITY]: 6 } } : {});

/** Compresses the files, and lists them with the headers that they need: see `web/server/build.rs`. */
function finish(folder, policy = policyOf) {
  const lines = readdirSync(folder).map((name) => {
    const content = readFileSync(join(folder, name));
    writeFileSync(join(folder, `${name}.br`), brotliCompressSync(content, brotliOptions(name)));
    const digest = createHash("sha256").update(content).digest("hex").slice(0, 16);
    const caching = /-[A-Z0-9]{8}\./.test(name) ? "public, max-age=31536000, immutable" : "no-cache";
    return [name, MEDIA_TYPES[extname(name)], digest, caching, policy(name, String(content))].join("\t");
  });
  writeFileSync(join(folder, "files.tsv"), `${lines.join("\n")}\n`);
}

/** Bundles TypeScript for Node and runs it. */
async function run(entryPoints, runner, args) {
  // Packages are looked for from the place of a file.
  const folder = mkdtempSync(join(home, "node_modules/.bundled-"));
  try {
    const outExtension = { ".js": ".mjs" };
    await build({ ...options, entryPoints, outdir: folder, platform: "node", packages: "external", outExtension });
    const files = readdirSync(folder);
    const environment = { ...process.env, MAILROOK_WEBMAIL: dist, MAILROOK_CLIENT_SOURCE: source("") };
    const paths = files.map((name) => join(folder, name));
    return (
      spawnSync(process.execPath, [...runner, ...paths, ...args], { stdio: "inherit", env: environment }).status ?? 1
    );
  } finally {
    rmSync(folder, { recursive: true, force: true });
  }
}

/** `tests/side_by_side.py` reads TAP, which newer versions of Node print only on request. */
const TEST_RUNNER = ["--test", ...(process.stdout.isTTY ? [] : ["--test-reporter=tap"])];

const isTestFile = (name) => name.endsWith(".test.ts");

/** The test files among `names`, or else all of the folder. */
function testsIn(folder, names) {
  const candidates = names.some(isTestFile) ? names : readdirSync(join(home, folder));
  return candidates.filter(isTestFile).map((name) => join(home, folder, name));
}

const [first, ...rest] = process.argv.slice(2);
if (first === "--test") {
  process.exitCode = await run(testsIn("tests/unit", rest), TEST_RUNNER, []);
} else if (first === "--test-browser") {
  if (!process.env.MAILROOK_WEBMAIL) await buildClient(dist);
  const chosen = rest.filter((name) => !isTestFile(name)).map((pattern) => `--test-name-pattern=${pattern}`);
  process.exitCode = await run(testsIn("tests/browser", rest), [...TEST_RUNNER, ...chosen], []);
} else if (first === "--trial") {
  await buildClient(dist);
  process.exitCode = await run([join(home, "tests/server/trial.ts")], [], rest);
} else if (first === "--screenshots") {
  await buildClient(dist);
  process.exitCode = await run([join(home, "tests/server/screenshots.ts")], [], [join(home, "../../docs/images")]);
} else if (first === "--failover-picture") {
  const script = join(home, "tests/server/failover_picture.py");
  process.exitCode = spawnSync(script, [join(home, "../../docs/images")], { stdio: "inherit" }).status ?? 1;
} else if (first === "--console") {
  await buildConsole(join(dist, "console"));
  if (rest.length > 0) process.exitCode = await run([join(home, "tests/server/console-trial.ts")], [], rest);
} else if (first === "--bench") {
  // Benchmarks measure the browser that users have, not the headless shell.
  process.env.CHROMIUM ??= "/usr/bin/chromium";
  process.exitCode = await run([join(home, `tests/bench/${rest[0]}.ts`)], [], rest.slice(1));
} else {
  console.log(await buildClient(resolve(first ?? dist)));
}

/** Debian's Glewlwyd as an OpenID provider on loopback, with its own login pages. */
import { type ChildProcess, execFileSync, spawn } from "node:child_process";
import { generateKeyPairSync } from "node:crypto";
import { once } from "node:events";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { type AddressInfo, createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";

const SHARE = "/usr/share/glewlwyd";
const SCHEMA = "/usr/share/dbconfig-common/data/glewlwyd/install/sqlite3";
const START_MS_MAX = 60_000;

const MEDIA_TYPES = { html: "text/html", css: "text/css", js: "application/javascript", json: "application/json" };

async function freePort(): Promise<number> {
  const server = createServer().listen(0, "127.0.0.1");
  await once(server, "listening");
  const { port } = server.address() as AddressInfo;
  await once(server.close(), "close");
  return port;
}

function configuration(folder: string, origin: string): string {
  const types = Object.entries(MEDIA_TYPES).map(([name, type]) => `{ extension = ".${name}"; mime_type = "${type}"; }`);
  return `
    port = ${new URL(origin).port}
    bind_address = "127.0.0.1"
    external_url = "${origin}"
    login_url = "login.html"
    api_prefix = "api"
    static_files_path = "${folder}/webapp/"
    static_files_mime_types = (${types.join(", ")})
    log_mode = "file"
    log_level = "DEBUG"
    log_file = "${folder}/log"
    cookie_secure = 0
    session_key = "GLEWLWYD2_SESSION_ID"
    admin_scope = "g_admin"
    profile_scope = "g_profile"
    user_module_path = "/usr/lib/glewlwyd/user"
    client_module_path = "/usr/lib/glewlwyd/client"
    user_auth_scheme_module_path = "/usr/lib/glewlwyd/scheme"
    plugin_module_path = "/usr/lib/glewlwyd/plugin"
    hash_algorithm = "SHA512"
    database = { type = "sqlite3"; path = "${folder}/database"; }
  `;
}

export class Glewlwyd {
  private process: ChildProcess | null = null;
  private adminCookie = "";

  private constructor(
    readonly folder: string,
    readonly origin: string,
  ) {}

  get issuer(): string {
    return `${this.origin}/api/oidc`;
  }

  static async start(): Promise<Glewlwyd> {
    const folder = mkdtempSync(join(tmpdir(), "glewlwyd-"));
    const provider = new Glewlwyd(folder, `http://127.0.0.1:${await freePort()}`);
    // The schema of version 2.7.5 names this property of clients otherwise than the plugin that reads it.
    const schema = readFileSync(SCHEMA, "utf8").replace(
      '"post_logout_redirect_uri":{"multiple":false',
      '"post_logout_redirect_uris":{"multiple":true',
    );
    execFileSync("sqlite3", [join(folder, "database")], { input: `BEGIN;\n${schema}\nCOMMIT;` });
    // The pages need a configuration of their own beside them.
    execFileSync("cp", ["-rL", `${SHARE}/webapp`, folder]);
    rmSync(join(folder, "webapp/config.json"), { recursive: true, force: true });
    const pages = JSON.parse(readFileSync(`${SHARE}/templates/config.json`, "utf8"));
    writeFileSync(join(folder, "webapp/config.json"), JSON.stringify({ ...pages, GlewlwydUrl: `${provider.origin}/` }));
    writeFileSync(join(folder, "conf"), configuration(folder, provider.origin));
    try {
      await provider.run();
      await provider.enableOpenId();
    } catch (error) {
      await provider.stop();
      throw error;
    }
    return provider;
  }

  private async run(): Promise<void> {
    this.process = spawn("glewlwyd", ["--config-file", join(this.folder, "conf")], { stdio: "ignore" });
    await once(this.process, "spawn");
    const begun = Date.now();
    while (!(await fetch(`${this.origin}/config`).catch(() => null))?.ok) {
      if (this.process.exitCode !== null || Date.now() - begun > START_MS_MAX)
        throw new Error("glewlwyd does not start");
      await new Promise((resolve) => setTimeout(resolve, 50));
    }
  }

  /** Ends the process, as in an outage. */
  async kill(): Promise<void> {
    if (this.process?.kill("SIGKILL")) await once(this.process, "exit");
    this.process = null;
  }

  async stop(): Promise<void> {
    await this.kill();
    rmSync(this.folder, { recursive: true, force: true });
  }

  private async post(path: string, body: object): Promise<Response> {
    const headers = { "Content-Type": "application/json", Cookie: this.adminCookie };
    const response = await fetch(`${this.origin}/api/${path}/`, {
      method: "POST",
      headers,
      body: JSON.stringify(body),
    });
    if (!response.ok) throw new Error(`glewlwyd: ${path}: ${response.status} ${await response.text()}`);
    return response;
  }

  private async enableOpenId(): Promise<void> {
    // The administrator that the package's schema puts into this test's new database.
    const login = await this.post("auth", { username: "admin", password: "password" });
    this.adminCookie = login.headers.get("set-cookie")?.split(";")[0] ?? "";
    const { privateKey, publicKey } = generateKeyPairSync("rsa", {
      modulusLength: 2048,
      publicKeyEncoding: { type: "spki", format: "pem" },
      privateKeyEncoding: { type: "pkcs8", format: "pem" },
    });
    const parameters = {
      iss: this.issuer,
      "jwt-type": "rsa",
      "jwt-key-size": "256",
      key: privateKey,
      cert: publicKey,
      "jwks-show": true,
      "access-token-duration": 3600,
      "refresh-token-duration": 3600,
      "code-duration": 600,
      "auth-type-code-enabled": true,
      "auth-type-refresh-enabled": true,
      "allowed-scope": ["openid", "email"],
      "email-claim": "on-demand",
      "email-claim-scope": ["email"],
      "pkce-allowed": true,
      "pkce-required": true,
      "oauth-as-iss-id": true,
      "session-management-allowed": true,
      "session-cookie-name": "GLEWLWYD2_OIDC_SID",
      "session-cookie-expiration": 3600,
      "front-channel-logout-allowed": true,
      "back-channel-logout-allowed": true,
      "request-uri-allow-https-non-secure": true,
    };
    await this.post("mod/plugin", { module: "oidc", name: "oidc", display_name: "OpenID", parameters });
    await this.post("scope", { name: "email", display_name: "Address", password_required: true });
  }

  async addUser(username: string, password: string, email: string): Promise<void> {
    await this.post("user", { username, password, email, enabled: true, scope: ["openid", "email", "g_profile"] });
  }

  /** Registers the webmail at `address` as a confidential client. */
  async addClient(id: string, secret: string, address: string): Promise<void> {
    await this.post("client", {
      client_id: id,
      name: "Webmail",
      enabled: true,
      confidential: true,
      client_secret: secret,
      token_endpoint_auth_method: ["client_secret_basic"],
      authorization_type: ["code"],
      scope: ["openid", "email"],
      redirect_uri: [`${address}auth/oidc/callback`],
      post_logout_redirect_uris: [address],
      backchannel_logout_uri: `${address}auth/oidc/backchannel-logout`,
      backchannel_logout_session_required: "1",
    });
  }
}

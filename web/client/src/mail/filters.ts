/**
 * Out of office, forwarding and rules, as stored on the server.
 *
 * Every change reads the current state, applies an edit to it, and writes the result with `ifInState`. If another tab
 * or program wrote in between, it starts over. Edits are idempotent, because a retry may meet its own first attempt.
 */
import { batch, computed, effect, signal } from "@preact/signals";
import { type Arguments, type Connection, FILTER_CAPABILITIES, MethodError } from "../jmap/connection.ts";
import { RequestRefused } from "../jmap/http.ts";
import type {
  ApplyResponse,
  FiltersCapability,
  Forwarding,
  GetResponse,
  Id,
  SetResponse,
  SieveScript,
  VacationResponse,
} from "../jmap/types.ts";
import { forwardTargets, rulesOverRedirectLimit } from "./rule-checks.ts";
import {
  disableDisplaced,
  folderActions,
  folderPaths,
  fromStoredRule,
  missingFolders,
  relinkFolders,
  toStoredRule,
} from "./rule-folders.ts";
import {
  generateScript,
  isSameRule,
  lacksSpamGuard,
  parseScript,
  quote,
  type Rule,
  type RuleSet,
  ruleAtLine,
} from "./rule-script.ts";
import type { MailStore } from "./store.ts";

/** Name of the webmail's script. A number is appended if the name is taken. */
const SCRIPT_NAME = "webmail";

/** Maximum attempts of a read or write that races with other writers. */
const ATTEMPTS_MAX = 5;

/** Small enough for steady progress, and for a response before the request counts as overdue. */
const APPLY_PAGE_EMAILS = 100;

/** The edited object has changed on the server since the user began to edit it. */
export class EditConflict extends Error {}

/** The server has refused the script because of one rule. */
export class RuleRefused extends Error {
  constructor(
    readonly ruleName: string,
    readonly refusal: MethodError,
  ) {
    super(refusal.message);
  }
}

export interface Scripts extends RuleSet {
  all: SieveScript[];
  /** The webmail's script, which holds the rules. */
  own: SieveScript | null;
  /** Another program's script that runs at delivery, because it is active or included. */
  foreign: (SieveScript & { text: string }) | null;
  /** True if the rules run at delivery. */
  isRunning: boolean;
}

export type ApplyProgress = Omit<ApplyResponse, "cursor">;

interface Singletons {
  VacationResponse: VacationResponse;
  Forwarding: Forwarding;
}

export class Filters {
  readonly isSupported: boolean;
  /** Each of these three is null until it is loaded. */
  readonly vacation = signal<VacationResponse | null>(null);
  readonly forwarding = signal<Forwarding | null>(null);
  readonly scripts = signal<Scripts | null>(null);
  /** Addresses in the forwarding and the rules that the site does not forward to. */
  readonly blockedTargets = signal<ReadonlySet<string>>(new Set());
  readonly paths = computed(() => folderPaths(this.store.mailboxes.value));
  readonly enabledRules = computed(() => this.scripts.value?.rules.filter((rule) => rule.isEnabled) ?? []);
  /** True if a running rule of an earlier release takes spam out of Junk. */
  readonly filesSpam = computed(
    () => Boolean(this.scripts.value?.isRunning) && this.enabledRules.value.some(lacksSpamGuard),
  );
  private readonly connection: Connection;
  private states: Record<string, string> = {};
  /** Script texts by blob id. */
  private texts = new Map<Id, string>();
  /** The server's verdict on each domain that was checked. */
  private readonly isBlocked = new Map<string, boolean>();
  /** Number of unfinished changes to the rules. */
  private readonly changing = signal(0);
  private queue: Promise<unknown> = Promise.resolve();

  /** True if rules or an included script do not run as the user set them up. */
  readonly needsAttention = computed(() => {
    const scripts = this.scripts.value;
    if (!scripts) return false;
    const rules = this.enabledRules.value;
    if (!scripts.isRunning) return rules.length > 0;
    const isIncludeMissing = scripts.include !== null && !scripts.foreign;
    // Rules are briefly out of date while they follow a folder change.
    const isBroken = (rule: Rule) => this.changing.value === 0 && missingFolders(rule, this.paths.value).length > 0;
    const cannotForward = (rule: Rule) =>
      this.blockedTargetsOf(rule).length > 0 || forwardTargets(rule).length > this.redirectsMax;
    return isIncludeMissing || rules.some(isBroken) || rules.some(cannotForward);
  });

  constructor(private readonly store: MailStore) {
    this.connection = store.connection;
    this.isSupported = Object.values(FILTER_CAPABILITIES).every((name) => name in this.connection.session.capabilities);
  }

  get limits(): FiltersCapability {
    return this.capability(FILTER_CAPABILITIES.Forwarding);
  }

  /** Maximum addresses that the rules can forward one message to (RFC 9661 §1.2.1). */
  get redirectsMax(): number {
    const { maxNumberRedirects } = this.capability<{ maxNumberRedirects: number | null }>(
      FILTER_CAPABILITIES.SieveScript,
    );
    return maxNumberRedirects ?? Number.POSITIVE_INFINITY;
  }

  /** Enabled rules that can exceed the limit, which they share with the forwarding. */
  get rulesOverLimit(): Rule[] {
    return rulesOverRedirectLimit(this.enabledRules.value, this.redirectsMax, this.forwarding.value?.targets);
  }

  blockedTargetsOf(rule: Rule): string[] {
    return forwardTargets(rule).filter((address) => this.blockedTargets.value.has(address));
  }

  load(): Promise<void> {
    return this.inTurn(() => this.read());
  }

  /** Reloads if a pushed state differs from the loaded one, or if pushes may have been missed. */
  async sync(pushed: Record<string, string> | null): Promise<void> {
    const isNew = (type: string) => !pushed || (type in pushed && pushed[type] !== this.states[type]);
    if (this.isSupported && Object.keys(FILTER_CAPABILITIES).some(isNew)) await this.load();
  }

  /** Rewrites the rules whenever one of their folders is renamed, by any client. Returns a function that stops this. */
  followRenames(onFailure: (error: unknown) => void): () => void {
    // A string, so that a failed rewrite is not repeated until something else changes.
    const renamed = computed(() => {
      const paths = this.paths.value;
      const newPaths = (rule: Rule) => {
        const missing = missingFolders(rule, paths);
        // Saving also binds the ids of earlier releases, so that they can follow later renames.
        return folderActions(rule).flatMap(
          ({ mailboxId, path, isBound }) =>
            ((missing.includes(path) || isBound === false) && paths.get(mailboxId)) || [],
        );
      };
      return this.scripts.value?.rules.flatMap(newPaths).join("\n");
    });
    return effect(() => {
      if (renamed.value) this.changeRules((rules) => rules).catch(onFailure);
    });
  }

  /** Changes a setting. `base` is the value that the user started from; without it, the change is unconditional. */
  update<T extends keyof Singletons>(type: T, patch: Partial<Singletons[T]>, base?: Singletons[T]): Promise<void> {
    return this.write(async () => {
      const current = type === "Forwarding" ? this.forwarding.peek() : this.vacation.peek();
      const isCurrent = (value: object) => JSON.stringify(value) === JSON.stringify(current);
      if (isCurrent({ ...current, ...patch })) return;
      if (base && !isCurrent(base)) throw new EditConflict();
      await this.set(type, { update: { singleton: patch } });
    });
  }

  /** Adds or replaces a rule. `base` is the version that the user started from; null for a new rule. */
  saveRule(rule: Rule, base: Rule | null, position = Number.POSITIVE_INFINITY): Promise<void> {
    return this.changeRules((rules) => {
      const current = rules.find(({ id }) => id === rule.id);
      const matches = (other: Rule | null) =>
        current && other ? isSameRule(current, relinkFolders(other, this.paths.peek())) : !current && !other;
      if (!matches(base) && !matches(rule)) throw new EditConflict();
      return current ? rules.map((other) => (other === current ? rule : other)) : rules.toSpliced(position, 0, rule);
    });
  }

  removeRule(id: string): Promise<void> {
    return this.changeRules((rules) => rules.filter((rule) => rule.id !== id));
  }

  /** Undoes a removal. If the server no longer accepts the rule, it is restored turned off. */
  async restoreRule(rule: Rule, position: number): Promise<void> {
    try {
      await this.saveRule(rule, null, position);
    } catch (error) {
      // A refusal names no rule if its line is one that the rules share.
      const refusal = error instanceof RuleRefused ? error.refusal : error;
      if (!(refusal instanceof MethodError && refusal.type === "invalidSieve")) throw error;
      await this.saveRule({ ...rule, isEnabled: false }, null, position);
    }
  }

  enableRules(ids: string[], isEnabled: boolean): Promise<void> {
    return this.changeRules((rules) => rules.map((rule) => (ids.includes(rule.id) ? { ...rule, isEnabled } : rule)));
  }

  /** Makes the rules of earlier releases skip spam. */
  guardRules(): Promise<void> {
    return this.changeRules((rules) => rules.map((rule) => ({ ...rule, neverJunk: rule.neverJunk ?? false })));
  }

  /** Moves a rule next to another one: before it for step -1, after it for step 1. */
  moveRule(id: string, step: 1 | -1, neighbourId: string): Promise<void> {
    return this.changeRules((rules) => {
      const others = rules.filter((rule) => rule.id !== id);
      const index = others.findIndex((rule) => rule.id === neighbourId);
      if (index < 0) return rules;
      return others.toSpliced(step < 0 ? index : index + 1, 0, ...rules.filter((rule) => rule.id === id));
    });
  }

  /** Makes the rules run. If another program's script is active, it keeps running through `include`. */
  activate(): Promise<void> {
    return this.changeScript(({ isRunning, foreign, include, rules }) =>
      isRunning ? null : { include: foreign?.name ?? include, rules, activate: true },
    );
  }

  /** Stops running the included script, which stays stored. */
  removeInclude(name: string): Promise<void> {
    return this.changeScript(({ include, rules }) => (include === name ? { include: null, rules } : null));
  }

  /** Runs rules over the mail in a folder. After `stop` aborts, the current page is still completed and counted. */
  async apply(rules: Rule[], mailboxId: Id, onProgress: (total: ApplyProgress) => void, stop: AbortSignal) {
    const paths = this.paths.peek();
    const applied = rules.map((rule) => {
      // Nothing is forwarded, so a blocked address must not make the server refuse the script.
      const actions = relinkFolders(rule, paths).actions.filter(({ type }) => type !== "forward");
      return { ...rule, actions, isEnabled: true };
    });
    const ruleSet = { include: null, rules: applied };
    const blobId = await this.upload(generateScript(ruleSet));
    const limit = Math.min(APPLY_PAGE_EMAILS, this.limits.maxEmailsInApply);
    let total: ApplyProgress = { examined: 0, filed: 0, flagged: 0, failed: 0, firstFailure: null, remaining: 0 };
    let cursor: string | null = null;
    do {
      const page: ApplyResponse = await this.call<ApplyResponse>("SieveScript/apply", {
        blobId,
        mailboxId,
        cursor,
        limit,
      }).catch((error) => throwByRule(error, ruleSet));
      total = {
        examined: total.examined + page.examined,
        filed: total.filed + page.filed,
        flagged: total.flagged + page.flagged,
        failed: total.failed + page.failed,
        firstFailure: total.firstFailure ?? page.firstFailure,
        firstFailureReason: (total.firstFailure ? total : page).firstFailureReason,
        remaining: page.remaining,
      };
      onProgress(total);
      cursor = page.cursor;
    } while (cursor !== null && !stop.aborted);
  }

  /** Saves an edit of the rules, which must be idempotent. */
  changeRules(edit: (rules: Rule[]) => Rule[]): Promise<void> {
    this.changing.value = this.changing.peek() + 1;
    return this.changeScript(({ own, foreign, include, rules }) => {
      const relink = (rule: Rule) => relinkFolders(rule, this.paths.peek());
      const edited = disableDisplaced(edit(rules.map(relink)).map(relink), this.paths.peek());
      return own || edited.length > 0 ? { include, rules: edited, activate: !own && !foreign } : null;
    }).finally(() => (this.changing.value -= 1));
  }

  private changeScript(edit: (scripts: Scripts) => (RuleSet & { activate?: boolean }) | null): Promise<void> {
    return this.write(async () => {
      // Read after the script: an older folder list would undo a rename that another tab has just followed.
      await this.store.refreshMailboxes();
      const scripts = this.scripts.peek();
      const edited = scripts && edit(scripts);
      if (!edited) return;
      const { own, all } = scripts;
      const rules = edited.rules.map((rule) => toStoredRule(rule, this.connection.accountId, this.paths.peek()));
      const text = generateScript({ ...edited, rules });
      if (own && !edited.activate && text === this.texts.get(own.blobId)) return;
      const blobId = await this.upload(text);
      await this.set("SieveScript", {
        ...(own ? { update: { [own.id]: { blobId } } } : { create: { rules: { name: unusedName(all), blobId } } }),
        ...(edited.activate ? { onSuccessActivateScript: own?.id ?? "#rules" } : {}),
      }).catch((error) => throwByRule(error, edited));
    });
  }

  /** Calls `attempt` on freshly read state, until no other write comes in between. */
  private write(attempt: () => Promise<void>): Promise<void> {
    return this.inTurn(async () => {
      for (let attempts = 1; ; attempts += 1) {
        await this.read();
        try {
          await attempt();
          break;
        } catch (error) {
          const isStale = error instanceof MethodError && error.type === "stateMismatch";
          if (!isStale || attempts === ATTEMPTS_MAX) throw error;
        }
      }
      await this.read();
    });
  }

  /** Runs one task at a time, so that the loaded state cannot change under a write. */
  private inTurn(task: () => Promise<void>): Promise<void> {
    const done = this.queue.then(task);
    this.queue = done.catch(() => {});
    return done;
  }

  private async read(attempts = 1): Promise<void> {
    const request = this.connection.separateBatch();
    const get = <T>(type: string) => request.call<GetResponse<T>>(`${type}/get`, { ids: null }).result;
    const [vacation, forwarding, stored] = await Promise.all([
      get<VacationResponse>("VacationResponse"),
      get<Forwarding>("Forwarding"),
      get<SieveScript>("SieveScript"),
    ]);
    const scripts = await this.readScripts(stored.list).catch((error) => {
      // A script's blob is gone as soon as the script changes.
      if (error instanceof RequestRefused && error.status === 404 && attempts < ATTEMPTS_MAX) return null;
      throw error;
    });
    if (!scripts) return this.read(attempts + 1);
    const blocked = await this.findBlocked([
      ...(forwarding.list[0]?.targets ?? []),
      ...forwardTargets(...scripts.rules),
    ]);
    this.states = { VacationResponse: vacation.state, Forwarding: forwarding.state, SieveScript: stored.state };
    batch(() => {
      this.vacation.value = vacation.list[0] ?? null;
      this.forwarding.value = forwarding.list[0] ?? null;
      this.scripts.value = scripts;
      this.blockedTargets.value = new Set(blocked);
    });
  }

  /**
   * Only the server knows its domains, so it validates a `redirect` to each domain (RFC 9661 §2.6). The local part is
   * a placeholder, because the server accepts any address that a stored script already has.
   */
  private async findBlocked(addresses: string[]): Promise<string[]> {
    if (this.redirectsMax === 0) return addresses;
    if (this.limits.mayForwardToRemote) return [];
    const domainOf = (address: string) => address.slice(address.lastIndexOf("@") + 1);
    for (const domain of addresses.map(domainOf)) {
      if (this.isBlocked.has(domain)) continue;
      try {
        const blobId = await this.upload(`redirect ${quote(`webmail-domain-check@${domain}`)};`);
        const { error } = await this.call<{ error: { type: string } | null }>("SieveScript/validate", { blobId });
        this.isBlocked.set(domain, error?.type === "invalidSieve");
      } catch {
        // Uploads fail while the disks are full. The settings still load, and the next load checks again.
        break;
      }
    }
    return addresses.filter((address) => this.isBlocked.get(domainOf(address)));
  }

  private capability<T>(name: string): T {
    const { session, accountId } = this.connection;
    const capabilities = session.accounts[accountId]?.accountCapabilities as Record<string, unknown>;
    return capabilities[name] as T;
  }

  private async readScripts(all: SieveScript[]): Promise<Scripts> {
    const texts = new Map<Id, string>();
    const withText = async (script: SieveScript) => {
      const text = texts.get(script.blobId) ?? this.texts.get(script.blobId) ?? (await this.download(script));
      texts.set(script.blobId, text);
      return { ...script, text, ruleSet: parseScript(text) };
    };
    const read = await Promise.all(
      all.filter(({ name, isActive }) => isActive || name.startsWith(SCRIPT_NAME)).map(withText),
    );
    const active = read.find((script) => script.isActive);
    const own = active?.ruleSet ? active : read.find((script) => script.ruleSet);
    const { include = null, rules: stored = [] } = own?.ruleSet ?? {};
    const rules = stored.map((rule) => fromStoredRule(rule, this.connection.accountId));
    const other = own?.isActive ? all.find(({ name }) => name === include) : active;
    const foreign = other ? await withText(other) : null;
    this.texts = texts;
    const isRunning = own !== undefined && (own.isActive || includes(foreign?.text ?? "", own.name));
    return { all, own: own ?? null, foreign, isRunning, include, rules };
  }

  private async download({ blobId, name }: SieveScript): Promise<string> {
    const blob = await this.connection.download(blobId, name, "application/sieve");
    // `Blob.text` would hide a byte order mark that an editor has added.
    return new TextDecoder("utf-8", { ignoreBOM: true }).decode(await blob.arrayBuffer());
  }

  private async upload(script: string): Promise<Id> {
    const file = new Blob([script], { type: "application/sieve" });
    return (await this.connection.upload(file, () => {}, new AbortController().signal)).blobId;
  }

  private call<T>(name: string, args: Arguments): Promise<T> {
    return this.connection.separateBatch().call<T>(name, args).result;
  }

  private async set(type: string, args: Arguments): Promise<void> {
    const response = await this.call<SetResponse<unknown>>(`${type}/set`, { ifInState: this.states[type], ...args });
    const [refusal] = Object.values({ ...response.notCreated, ...response.notUpdated });
    if (refusal) throw MethodError.of(refusal);
  }
}

/** Rethrows an error. If it names a line of the script, which the user never sees, it names the rule instead. */
function throwByRule(error: unknown, ruleSet: RuleSet): never {
  if (!(error instanceof MethodError && error.details.line)) throw error;
  const rule = ruleAtLine(ruleSet, error.details.line);
  throw rule ? new RuleRefused(rule.name, error) : error;
}

function unusedName(scripts: SieveScript[]): string {
  for (let number = 1; ; number += 1) {
    const name = number === 1 ? SCRIPT_NAME : `${SCRIPT_NAME}-${number}`;
    if (!scripts.some((script) => script.name === name)) return name;
  }
}

/** True if a script includes the named one, in which case including it in turn would be a loop. */
function includes(script: string, name: string): boolean {
  // Strings and comments are matched too, so that nothing inside them counts as a command.
  const tokens = /"(?:[^"\\]|\\.)*"|#[^\n]*|\/\*.*?\*\/|\binclude((?:\s*:\w+)*)\s*("(?:[^"\\]|\\.)*")/gis;
  return [...script.matchAll(tokens)].some(([, tags = "", target]) => target === quote(name) && !/:global/i.test(tags));
}

/**
 * JMAP server in memory, as the specification says, for trials and tests of the client. It knows the methods and
 * properties that the client uses, and nothing of mail: bodies are kept as the client gave them.
 */
import type { BodyPart, Email, Filter, Id, Identity, Mailbox, NameSet } from "../../src/jmap/types.ts";
import { inventedMail, ME } from "./mail.ts";

type Arguments = Record<string, unknown>;
type Invocation = [string, Arguments, string];
type Patch = Record<string, unknown>;
type Envelope = { mailFrom: { parameters?: { HOLDUNTIL?: string } } };

class Refusal extends Error {}

const ROLES = ["inbox", "archive", "drafts", "sent", "junk", "trash"] as const;

/** RFC 8620 §3.7: a JSON pointer that also goes through lists by `*`. */
export function resolvePath(value: unknown, path: string): unknown {
  let found: unknown[] = [value];
  let isList = false;
  for (const part of path.split("/").slice(1)) {
    if (part === "*") {
      found = found.flat();
      isList = true;
    } else
      found = found.map((item) => (item as Record<string, unknown>)[part.replaceAll("~1", "/").replaceAll("~0", "~")]);
  }
  return isList ? found.flat() : found[0];
}

function applyPatch<T extends object>(object: T, patch: Patch): T {
  const copy = structuredClone(object) as Record<string, unknown>;
  for (const [pointer, value] of Object.entries(patch)) {
    const [property = "", name] = pointer.split("/");
    if (name === undefined) copy[property] = value;
    else if (value === null) delete (copy[property] as Patch)[name];
    else (copy[property] as Patch)[name] = value;
  }
  return copy as T;
}

export class JmapServer {
  readonly accountId = "a1";
  readonly blobs = new Map<Id, Uint8Array>();
  readonly sent: Id[] = [];
  /** Emails among them that can still be taken back, by their submissions. */
  readonly held = new Map<Id, Id>();
  /** Submissions, with the times at which they are to be sent. */
  readonly submissions = new Map<Id, { id: Id; emailId: Id; envelope: Envelope; sendAt: string }>();
  readonly requests: string[] = [];
  readonly listeners = new Set<(states: Record<string, string>) => void>();
  /** There is no room for new emails. */
  isFull = false;
  readonly quota = { id: "q1", resourceType: "octets", used: 3_210_000_000, hardLimit: 10_000_000_000 };
  /** False below feature level 15. */
  hasScheduledRole = true;
  readonly mailboxes: Omit<Mailbox, "totalEmails" | "unreadEmails" | "totalThreads" | "unreadThreads">[] = [];
  readonly emails = new Map<Id, Email>();
  identities: Identity[] = [
    {
      id: "i1",
      ...ME,
      name: ME.name ?? "",
      replyTo: null,
      bcc: null,
      textSignature: "Anna Winter",
      htmlSignature: "",
      mayDelete: false,
    },
  ];
  private modseq = 1;
  private memory = { modseq: 0, results: new Map<string, unknown>() };
  private lastId = 0;
  /** The last id that was given out in each state that a client has seen. */
  private readonly lastIds = new Map<string, number>();
  /** The state in which `Email/set` last updated each email. */
  private readonly updatedIn = new Map<Id, number>();
  /** Answers to requests that created something, as they may be sent again. */
  private readonly answers = new Map<string, Invocation[]>();

  constructor(count: number) {
    for (const role of ROLES) this.addMailbox(role[0]?.toUpperCase() + role.slice(1), role);
    this.addMailbox("Travel", null);
    this.addMailbox("Receipts", null);
    for (const invented of inventedMail(count)) {
      const { from, to, cc = null, subject, text, html, mailbox, minutesAgo } = invented;
      const keywords: NameSet = {
        ...(invented.isUnread ? {} : { $seen: true }),
        ...(invented.isFlagged && { $flagged: true }),
      };
      if (mailbox === "drafts") keywords.$draft = true;
      const date = new Date(Date.now() - minutesAgo * 60_000).toISOString().replace(/\.\d+/, "");
      const attachments = (invented.attachments ?? []).map(({ name, type, content, cid = null }) => {
        const bytes = typeof content === "string" ? new TextEncoder().encode(content) : content;
        const blobId = this.addBlob(bytes);
        return {
          partId: blobId,
          blobId,
          size: bytes.length,
          name,
          type,
          charset: null,
          disposition: cid ? "inline" : "attachment",
          cid,
        };
      });
      const body = {
        textBody: [{ partId: "text", type: "text/plain" }],
        htmlBody: [{ partId: "html", type: "text/html" }],
      };
      const bodyValues = { ...(text && { text: { value: text } }), ...(html && { html: { value: html } }) };
      this.createEmail(
        {
          from: [from],
          to,
          cc,
          subject,
          attachments,
          keywords,
          bodyValues,
          mailboxIds: { [this.roleId(mailbox)]: true },
          ...body,
        },
        date,
        invented.conversation,
      );
    }
  }

  get state(): string {
    return String(this.modseq);
  }

  session(origin: string): object {
    const capabilities = {
      "urn:ietf:params:jmap:core": {
        maxSizeUpload: 50_000_000,
        maxCallsInRequest: 16,
        maxObjectsInGet: 500,
        maxObjectsInSet: 500,
      },
      "urn:ietf:params:jmap:mail": { maxSizeAttachmentsPerEmail: 36_538_425 },
      "urn:ietf:params:jmap:submission": { maxDelayedSend: 30 * 86_400 },
      "urn:ietf:params:jmap:quota": {},
    };
    return {
      username: ME.email,
      capabilities,
      accounts: {
        [this.accountId]: { name: ME.email, isPersonal: true, isReadOnly: false, accountCapabilities: capabilities },
      },
      primaryAccounts: {
        "urn:ietf:params:jmap:mail": this.accountId,
        "urn:ietf:params:jmap:submission": this.accountId,
      },
      apiUrl: `${origin}/jmap/api`,
      uploadUrl: `${origin}/jmap/upload/{accountId}`,
      downloadUrl: `${origin}/jmap/download/{accountId}/{blobId}/{name}?accept={type}`,
      eventSourceUrl: `${origin}/jmap/events?types={types}&closeafter={closeafter}&ping={ping}`,
      state: "1",
    };
  }

  addBlob(bytes: Uint8Array): Id {
    const id = `U${++this.lastId}`;
    this.blobs.set(id, bytes);
    return id;
  }

  email(id: Id): Email | undefined {
    return this.emails.get(id);
  }

  /** A message that arrives, later than all before. */
  deliver(subject: string, text: string, type = "text/plain", attachments: object[] = []): Id {
    const email = {
      from: [{ name: "Ben Okafor", email: "ben@example.org" }],
      to: [ME],
      subject,
      attachments,
      keywords: {},
    };
    const bodyValues = { only: { value: text } };
    const id = this.createEmail(
      {
        ...email,
        mailboxIds: { [this.roleId("inbox")]: true },
        bodyValues,
        textBody: [{ partId: "only", type }],
        htmlBody: [{ partId: "only", type }],
      },
      new Date(Date.now() + this.lastId * 1_000).toISOString().replace(/\.\d+/, ""),
      subject,
    );
    this.modseq += 1;
    this.announce();
    return id;
  }

  execute(body: string, idempotencyKey?: string | null): { methodResponses: Invocation[] } {
    this.requests.push(body);
    const known = idempotencyKey && this.answers.get(idempotencyKey + body);
    if (known) return { methodResponses: known };
    const before = this.modseq;
    const createdIds = new Map<string, Id>();
    const responses: Invocation[] = [];
    for (const [name, args, callId] of JSON.parse(body).methodCalls as Invocation[]) {
      try {
        const resolved = this.resolveReferences(args, responses);
        for (const [responseName, response] of this.call(name, resolved, createdIds))
          responses.push([responseName, response, callId]);
      } catch (error) {
        if (!(error instanceof Refusal)) throw error;
        responses.push(["error", { type: error.message }, callId]);
      }
    }
    if (this.modseq !== before) {
      this.answers.set(idempotencyKey + body, responses);
      this.announce();
    }
    return { methodResponses: responses };
  }

  /** Takes all answers for heard: the same requests create something new from then on. */
  forgetAnswers(): void {
    this.answers.clear();
  }

  private announce(): void {
    const states = { Email: this.state, Thread: this.state, Mailbox: this.state };
    for (const listener of this.listeners) listener(states);
  }

  private resolveReferences(args: Arguments, responses: Invocation[]): Arguments {
    const entries = Object.entries(args).map(([key, value]) => {
      if (!key.startsWith("#")) return [key, value];
      const { resultOf, name, path } = value as { resultOf: string; name: string; path: string };
      const source = responses.find((response) => response[0] === name && response[2] === resultOf);
      if (!source) throw new Refusal("invalidResultReference");
      return [key.slice(1), resolvePath(source[1], path)];
    });
    return Object.fromEntries(entries);
  }

  private call(name: string, args: Arguments, createdIds: Map<string, Id>): [string, Arguments][] {
    switch (name) {
      case "Core/echo":
        return [[name, args]];
      case "Mailbox/get":
        return [[name, this.getMailboxes(args)]];
      case "Mailbox/set":
        return [[name, this.setMailboxes(args)]];
      case "Identity/get":
        return [[name, this.get(this.identities, args)]];
      case "Identity/set":
        this.identities = this.identities.map((own) =>
          applyPatch(own, (args.update as Record<Id, Patch>)[own.id] ?? {}),
        );
        return [[name, { oldState: null, newState: this.state, updated: args.update }]];
      case "Quota/get":
        return [[name, this.get([this.quota], args)]];
      case "Thread/get":
        return [[name, this.getThreads(args.ids as Id[])]];
      case "Email/get":
        return [[name, this.get(this.emails, args)]];
      case "Email/changes": {
        // The client does not read `destroyed`.
        const known = this.lastIds.get(String(args.sinceState));
        if (known === undefined) throw new Refusal("cannotCalculateChanges");
        const created = [...this.emails.keys()].filter((id) => Number(id.slice(1)) > known);
        const updated = [...this.updatedIn].flatMap(([id, state]) => (state > Number(args.sinceState) ? id : []));
        return [[name, { newState: this.state, hasMoreChanges: false, created, updated }]];
      }
      case "Email/query":
        return [[name, this.queryEmails(args)]];
      case "Email/set":
        return [[name, this.setEmails(args, createdIds)]];
      case "SearchSnippet/get":
        return [[name, this.snippets(args)]];
      case "EmailSubmission/query":
        return [[name, { ids: [...this.held.keys()] }]];
      case "EmailSubmission/get":
        return [[name, this.get(this.submissions, args)]];
      case "EmailSubmission/set":
        return this.submit(args, createdIds);
      default:
        throw new Refusal("unknownMethod");
    }
  }

  /** A result that holds until something changes. */
  private remembered<T>(key: string, compute: () => T): T {
    if (this.memory.modseq !== this.modseq) this.memory = { modseq: this.modseq, results: new Map() };
    if (!this.memory.results.has(key)) this.memory.results.set(key, compute());
    return this.memory.results.get(key) as T;
  }

  private get<T extends { id: Id }>(all: T[] | Map<Id, T>, { ids, properties }: Arguments): Arguments {
    this.lastIds.set(this.state, this.lastId);
    const byId = all instanceof Map ? all : new Map(all.map((object) => [object.id, object]));
    const wanted = [...new Set((ids as Id[] | null) ?? byId.keys())];
    if (wanted.length > 500) throw new Refusal("requestTooLarge");
    const names = properties as (keyof T)[] | undefined;
    const reduce = (object: T) =>
      names ? Object.fromEntries(["id" as keyof T, ...names].map((key) => [key, object[key]])) : object;
    const list = wanted.flatMap((id) => byId.get(id) ?? []).map(reduce);
    return { accountId: this.accountId, state: this.state, list, notFound: wanted.filter((id) => !byId.has(id)) };
  }

  private addMailbox(name: string, role: Mailbox["role"], parentId: Id | null = null): Id {
    const id = `F${++this.lastId}`;
    this.mailboxes.push({ id, name, role, parentId, sortOrder: 0 });
    return id;
  }

  private roleId(role: string): Id {
    return this.mailboxes.find((mailbox) => mailbox.role === role)?.id ?? "";
  }

  private getMailboxes(args: Arguments): Arguments {
    const mailboxes = this.mailboxes.map((mailbox) => this.withCounts(mailbox));
    if (!(args.properties as string[] | undefined)?.includes("emailKeywords")) return this.get(mailboxes, args);
    const withKeywords = mailboxes.map(({ id }) => {
      const emails = [...this.emails.values()].filter(({ mailboxIds }) => mailboxIds[id]);
      return { id, emailKeywords: [...new Set(emails.flatMap(({ keywords }) => Object.keys(keywords)))] };
    });
    return this.get(withKeywords, args);
  }

  private withCounts(mailbox: JmapServer["mailboxes"][number]): Mailbox {
    const counts = this.remembered("counts", () => {
      const all = new Map<Id, [total: number, unread: number]>();
      for (const email of this.emails.values()) {
        for (const id of Object.keys(email.mailboxIds)) {
          const [total, unread] = all.get(id) ?? [0, 0];
          all.set(id, [total + 1, unread + (email.keywords.$seen ? 0 : 1)]);
        }
      }
      return all;
    });
    const [totalEmails, unreadEmails] = counts.get(mailbox.id) ?? [0, 0];
    return { ...mailbox, totalEmails, unreadEmails };
  }

  private setMailboxes({ create = {}, update = {}, destroy = [] }: Arguments): Arguments {
    this.modseq += 1;
    const created = Object.entries(create as Record<string, Mailbox>).flatMap(([key, { name, parentId, role }]) => {
      if (role === "scheduled" && !this.hasScheduledRole) return [];
      return [[key, { id: this.addMailbox(name, role ?? null, parentId) }]];
    });
    for (const [id, patch] of Object.entries(update as Record<Id, Patch>)) {
      const index = this.mailboxes.findIndex((mailbox) => mailbox.id === id);
      const mailbox = this.mailboxes[index];
      if (mailbox) this.mailboxes[index] = applyPatch(mailbox, patch);
    }
    for (const id of destroy as Id[]) {
      this.mailboxes.splice(
        this.mailboxes.findIndex((mailbox) => mailbox.id === id),
        1,
      );
    }
    return { newState: this.state, created: Object.fromEntries(created), updated: update, destroyed: destroy };
  }

  private createEmail(given: Partial<Email> | object, receivedAt: string, conversation?: string): Id {
    const id = `M${++this.lastId}`;
    const email = { textBody: [], htmlBody: [], attachments: [], ...given } as unknown as Email;
    const hasText = (parts: BodyPart[]) => parts.some((part) => email.bodyValues[part.partId ?? ""]);
    const text =
      email.bodyValues.text?.value ??
      email.bodyValues.html?.value.replace(/<(style|head)[\s\S]*?<\/\1>|<[^>]+>/g, " ") ??
      "";
    const withoutParameters = (part: BodyPart) => ({ ...part, type: part.type.replace(/;.*/, "") });
    const [textBody, htmlBody] = [email.textBody.map(withoutParameters), email.htmlBody];
    this.emails.set(id, {
      ...email,
      id,
      threadId: `T${conversation ?? id}`,
      blobId: this.addBlob(new TextEncoder().encode(text)),
      messageId: [`${id}@example.org`],
      references: email.references ?? null,
      cc: email.cc ?? null,
      bcc: email.bcc ?? null,
      replyTo: null,
      receivedAt,
      sentAt: email.sentAt ?? receivedAt,
      preview: text
        .replace(/&lt;.*?&gt;|\s+/g, " ")
        .trim()
        .slice(0, 200),
      hasAttachment: email.attachments.some((part) => part.disposition === "attachment"),
      size: text.length + email.attachments.reduce((sum, part) => sum + (part.size ?? 0), 700),
      // A message with one form of its text names that in both lists (RFC 8621 §4.1.4).
      textBody: hasText(textBody) ? textBody : htmlBody,
      htmlBody: hasText(htmlBody) ? htmlBody : textBody,
      attachments: email.attachments.map((part) => {
        const bytes = this.blobs.get(part.blobId ?? "") ?? new Uint8Array();
        return { ...part, blobId: this.addBlob(bytes), size: part.size ?? bytes.length };
      }),
    });
    return id;
  }

  private getThreads(ids: Id[]): Arguments {
    const threads = this.remembered("threads", () => {
      const all = new Map<Id, Email[]>();
      for (const email of this.emails.values()) all.set(email.threadId, [...(all.get(email.threadId) ?? []), email]);
      return all;
    });
    const list = [...new Set(ids)].map((id) => {
      const emails = (threads.get(id) ?? []).toSorted((a, b) => a.receivedAt.localeCompare(b.receivedAt));
      return { id, emailIds: emails.map((email) => email.id) };
    });
    return { accountId: this.accountId, state: this.state, list, notFound: [] };
  }

  private matches(email: Email, filter: Filter): boolean {
    if ("operator" in filter) {
      const results = filter.conditions.map((condition) => this.matches(email, condition));
      if (filter.operator === "AND") return results.every(Boolean);
      return filter.operator === "OR" ? results.some(Boolean) : !results.some(Boolean);
    }
    const text = (addresses: Email["from"]) =>
      (addresses ?? []).map(({ name, email: address }) => `${name} ${address}`).join(" ");
    const fields: Record<string, () => string> = {
      from: () => text(email.from),
      to: () => text(email.to),
      cc: () => text(email.cc),
      bcc: () => text(email.bcc),
      subject: () => email.subject ?? "",
      attachmentName: () => email.attachments.map((part) => part.name ?? "").join(" "),
      body: () => Object.values(email.bodyValues).reduce((all, { value }) => `${all} ${value}`, ""),
      text: () => ["from", "to", "subject", "body"].map((name) => fields[name]?.()).join(" "),
    };
    return Object.entries(filter).every(([name, value]) => {
      const phrase = String(value).replace(/^"(.*)"$/, "$1");
      const words = phrase === value ? phrase.split(" ") : [phrase];
      if (name in fields) return words.every((word) => fields[name]?.().toLowerCase().includes(word.toLowerCase()));
      if (name === "inMailbox") return value in email.mailboxIds;
      if (name === "inMailboxOtherThan") return Object.keys(email.mailboxIds).some((id) => !value.includes(id));
      if (name === "header") return value[1] === `<${email.messageId?.[0]}>`;
      if (name === "hasKeyword") return value in email.keywords;
      if (name === "notKeyword") return !(value in email.keywords);
      if (name === "hasAttachment") return email.hasAttachment === value;
      if (name === "before") return email.receivedAt < value;
      if (name === "after") return email.receivedAt >= value;
      if (name === "minSize") return email.size >= value;
      if (name === "maxSize") return email.size < value;
      throw new Refusal("unsupportedFilter");
    });
  }

  private queryEmails(args: Arguments): Arguments {
    const { filter = {}, collapseThreads, position = 0, limit = 256, calculateTotal } = args;
    const rows = this.remembered(JSON.stringify([filter, collapseThreads]), () => {
      const found = [...this.emails.values()].filter((email) => this.matches(email, filter as Filter));
      found.sort((a, b) => (a.receivedAt < b.receivedAt ? 1 : -1));
      const threads = new Set<Id>();
      return collapseThreads
        ? found.filter((email) => !threads.has(email.threadId) && threads.add(email.threadId))
        : found;
    });
    const ids = rows.slice(position as number, (position as number) + (limit as number)).map((email) => email.id);
    return {
      accountId: this.accountId,
      queryState: this.state,
      canCalculateChanges: false,
      position,
      ids,
      total: calculateTotal ? rows.length : undefined,
    };
  }

  private setEmails(
    { create = {}, update = {}, destroy = [], destroyOnlyIn }: Arguments,
    createdIds: Map<string, Id>,
  ): Arguments {
    this.modseq += 1;
    const now = new Date().toISOString().replace(/\.\d+/, "");
    const notCreated: Arguments = {};
    const created = Object.entries(create as Record<string, Email>).flatMap(([key, email]) => {
      const notFound = (email.attachments ?? []).map(({ blobId }) => blobId ?? "").filter((id) => !this.blobs.has(id));
      const isMissing = notFound.length > 0;
      if (this.isFull || isMissing) {
        notCreated[key] = isMissing ? { type: "blobNotFound", notFound } : { type: "overQuota" };
        return [];
      }
      const origin = [...this.emails.values()].find((other) => email.references?.includes(other.messageId?.[0] ?? ""));
      const id = this.createEmail(email, now, origin?.threadId.slice(1));
      createdIds.set(key, id);
      return [[key, { id }]];
    });
    const notUpdated: Arguments = {};
    for (const [id, patch] of Object.entries(update as Record<Id, Patch>)) {
      const email = this.emails.get(id);
      if (email) this.updatedIn.set(id, this.modseq);
      if (email) this.emails.set(id, applyPatch(email, patch));
      else notUpdated[id] = { type: "notFound" };
    }
    for (const id of destroy as Id[]) {
      if (destroyOnlyIn && Object.keys(this.emails.get(id)?.mailboxIds ?? {}).join() !== destroyOnlyIn) continue;
      for (const { blobId } of this.emails.get(id)?.attachments ?? []) this.blobs.delete(blobId ?? "");
      this.emails.delete(id);
    }
    return {
      newState: this.state,
      created: Object.fromEntries(created),
      notCreated,
      updated: update,
      destroyed: destroy,
      notUpdated,
    };
  }

  private snippets({ emailIds, filter }: Arguments): Arguments {
    const words = [...JSON.stringify(filter).matchAll(/"(?:text|subject|body)":"([^"]+)"/g)].map((match) => match[1]);
    const escapeHtml = (text: string) => text.replace(/&/g, "&amp;").replace(/</g, "&lt;").replace(/>/g, "&gt;");
    const mark = (text: string | null) => {
      const pattern = new RegExp(`(${words.map((word) => word?.replace(/[^\p{L}\p{N} ]/gu, ".")).join("|")})`, "gi");
      return text && words.length > 0 && pattern.test(text)
        ? escapeHtml(text).replace(pattern, "<mark>$1</mark>")
        : null;
    };
    const list = (emailIds as Id[]).map((emailId) => {
      const email = this.emails.get(emailId);
      return { emailId, subject: mark(email?.subject ?? null), preview: mark(email?.preview ?? null) };
    });
    return { accountId: this.accountId, list, notFound: null };
  }

  private submit(args: Arguments, createdIds: Map<string, Id>): [string, Arguments][] {
    this.modseq += 1;
    const patches = (args.onSuccessUpdateEmail ?? {}) as Record<string, Patch>;
    const update: Record<Id, Patch> = {};
    const create = (args.create ?? {}) as Record<string, { emailId: Id; envelope: Envelope }>;
    const notCreated: Arguments = {};
    const created = Object.entries(create).flatMap(([key, { emailId, envelope }]) => {
      const id = emailId.startsWith("#") ? (createdIds.get(emailId.slice(1)) ?? "") : emailId;
      if (!this.emails.has(id)) {
        notCreated[key] = { type: "invalidProperties", properties: ["emailId"] };
        return [];
      }
      this.sent.push(id);
      this.held.set(`S${++this.lastId}`, id);
      const sendAt = envelope.mailFrom.parameters?.HOLDUNTIL ?? new Date().toISOString();
      this.submissions.set(`S${this.lastId}`, { id: `S${this.lastId}`, emailId: id, envelope, sendAt });
      update[id] = patches[`#${key}`] ?? {};
      return [[key, { id: `S${this.lastId}`, undoStatus: "pending" }]];
    });
    const [updated, notUpdated, destroy]: [Arguments, Arguments, Id[]] = [{}, {}, []];
    for (const id of Object.keys(args.update ?? {})) {
      const emailId = this.held.get(id);
      if (!emailId) {
        notUpdated[id] = { type: "cannotUnsend" };
        continue;
      }
      this.held.delete(id);
      this.sent.splice(this.sent.lastIndexOf(emailId), 1);
      updated[id] = null;
      if (args.onSuccessDestroyEmail) destroy.push(emailId);
      else update[emailId] = patches[id] ?? {};
    }
    return [
      ["EmailSubmission/set", { created: Object.fromEntries(created), notCreated, updated, notUpdated }],
      ["Email/set", this.setEmails({ update, destroy }, createdIds)],
    ];
  }
}

/** An account on the server in memory, with a network that can fail. */
import { Connection, type Invocation } from "../../src/jmap/connection.ts";
import { Outbox, type StoredEntry } from "../../src/jmap/outbox.ts";
import { MailStore } from "../../src/mail/store.ts";
import { JmapServer } from "../server/jmap.ts";

/** Storage of a browser. */
export class MemoryStorage {
  readonly items = new Map<string, string>();
  getItem = (key: string) => this.items.get(key) ?? null;
  setItem = (key: string, value: string) => void this.items.set(key, value);
  removeItem = (key: string) => void this.items.delete(key);
}

export class TestAccount {
  readonly server = new JmapServer(120);
  readonly requests: string[] = [];
  readonly refusals: unknown[] = [];
  readonly storage = new MemoryStorage();
  /** Answers that get lost on their way, after the server has carried the request out. */
  lostAnswers = 0;
  /** Responses that the next requests get without being carried out. */
  readonly failures: Invocation[][] = [];

  constructor() {
    globalThis.fetch = async (_, init) => {
      const body = String(init?.body);
      this.requests.push(body);
      const methodResponses = this.failures.shift();
      if (methodResponses) return Response.json({ methodResponses });
      const answer = this.server.execute(body, new Headers(init?.headers).get("Idempotency-Key"));
      if (this.lostAnswers > 0) {
        this.lostAnswers -= 1;
        throw new TypeError("connection lost");
      }
      return Response.json(answer);
    };
  }

  connect(abandoned: StoredEntry[] = []) {
    const connection = new Connection(this.server.session("http://localhost") as never);
    const outbox = new Outbox(connection, this.storage, "outbox", abandoned);
    const store = new MailStore(connection, outbox, (error) => this.refusals.push(error), this.storage);
    return { connection, outbox, store };
  }
}

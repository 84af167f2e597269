/** The objects of RFC 8620, 8621 and 9661, limited to the properties that the client uses. */

export type Id = string;

export interface Session {
  username: string;
  apiUrl: string;
  uploadUrl: string;
  downloadUrl: string;
  eventSourceUrl: string;
  state: string;
  capabilities: Record<string, unknown>;
  accounts: Record<Id, { name: string; isPersonal: boolean; isReadOnly: boolean; accountCapabilities: object }>;
  primaryAccounts: Record<string, Id>;
  /** Missing if the request had an `Authorization` header, and in an offline snapshot that version 0.3.0 stored. */
  mailrookBrowser?: BrowserFacts;
}

/** The browser's session at the server. */
export interface BrowserFacts {
  /** True without "Stay signed in". */
  isTemporary: boolean;
  idleSeconds: number;
  idleTimeoutSeconds: number;
  /** The account's key for browser storage, in base64. */
  storageKey: string;
}

export interface CoreCapability {
  maxSizeUpload: number;
  maxCallsInRequest: number;
  maxObjectsInGet: number;
  maxObjectsInSet: number;
}

export type MailboxRole =
  "inbox" | "archive" | "drafts" | "scheduled" | "sent" | "junk" | "trash" | "flagged" | "important" | "all";

export interface Mailbox {
  id: Id;
  name: string;
  parentId: Id | null;
  role: MailboxRole | null;
  sortOrder: number;
  totalEmails: number;
  unreadEmails: number;
  /** Loaded only in shared accounts. */
  myRights?: MailboxRights;
}

/** Rights by principal id (RFC 9670 §4). */
export type ShareWith = Record<Id, MailboxRights>;

/** RFC 8621 §2, and the right to change `shareWith`. */
export interface MailboxRights {
  mayReadItems: boolean;
  mayAddItems: boolean;
  mayRemoveItems: boolean;
  maySetSeen: boolean;
  maySetKeywords: boolean;
  mayCreateChild: boolean;
  mayRename: boolean;
  mayDelete: boolean;
  maySubmit: boolean;
  mayShare: boolean;
}

export interface EmailAddress {
  name: string | null;
  email: string;
}

/** A set of strings in JMAP's representation. */
export type NameSet = Record<string, true>;

export interface EmailSummary {
  id: Id;
  threadId: Id;
  mailboxIds: NameSet;
  keywords: NameSet;
  from: EmailAddress[] | null;
  to: EmailAddress[] | null;
  cc: EmailAddress[] | null;
  subject: string | null;
  receivedAt: string;
  preview: string;
  hasAttachment: boolean;
  size: number;
}

export interface BodyPart {
  partId: string | null;
  blobId: Id | null;
  size: number;
  name: string | null;
  type: string;
  charset: string | null;
  disposition: string | null;
  cid: string | null;
  subParts?: BodyPart[] | null;
  /** Raw, for the parameters that JMAP has no property for. */
  "header:Content-Type"?: string | null;
  "header:Content-Transfer-Encoding"?: string | null;
  /** Set for a part that the browser has unpacked. The server does not know its `blobId`. */
  content?: Blob;
}

export interface BodyValue {
  value: string;
  isTruncated?: boolean;
}

/** A header field with its raw value. */
export interface EmailHeader {
  name: string;
  value: string;
}

/** Email with all properties needed for reading and replying. */
export interface Email extends EmailSummary {
  blobId: Id;
  messageId: string[] | null;
  inReplyTo: string[] | null;
  references: string[] | null;
  bcc: EmailAddress[] | null;
  replyTo: EmailAddress[] | null;
  sentAt: string | null;
  /** Absent in mail that an older version cached for offline use. */
  bodyStructure?: BodyPart;
  /** In the message's order. May be absent, like `bodyStructure`. */
  headers?: EmailHeader[];
  textBody: BodyPart[];
  htmlBody: BodyPart[];
  attachments: BodyPart[];
  bodyValues: Record<string, BodyValue>;
}

export interface Thread {
  id: Id;
  emailIds: Id[];
}

export interface Identity {
  id: Id;
  name: string;
  email: string;
  replyTo: EmailAddress[] | null;
  bcc: EmailAddress[] | null;
  textSignature: string;
  htmlSignature: string;
  mayDelete: boolean;
}

export interface Quota {
  id: Id;
  resourceType: "count" | "octets";
  used: number;
  hardLimit: number;
  scope: string;
}

/** RFC 8621 §8. */
export interface VacationResponse {
  isEnabled: boolean;
  fromDate: string | null;
  toDate: string | null;
  subject: string | null;
  textBody: string | null;
  htmlBody: string | null;
}

/** RFC 9661 §2.1. */
export interface SieveScript {
  id: Id;
  name: string;
  blobId: Id;
  isActive: boolean;
}

/** Mailrook's extension; see docs/reference/jmap.md. */
export interface Forwarding {
  targets: string[];
  /** Former addresses of target accounts that were removed. */
  removedTargets: string[];
  keepCopy: boolean;
}

/** Account capability of Mailrook's extension. */
export interface FiltersCapability {
  mayForwardToRemote: boolean;
  maxForwardingTargets: number;
  maxEmailsInApply: number;
}

/** Result of `SieveScript/apply` for one page of a mailbox. */
export interface ApplyResponse {
  cursor: string | null;
  examined: number;
  filed: number;
  flagged: number;
  failed: number;
  firstFailure: string | null;
  firstFailureReason?: RefusalDetails | null;
  remaining: number;
}

export interface SearchSnippet {
  emailId: Id;
  subject: string | null;
  preview: string | null;
  /** Mailrook's additions with `withMatches`; see docs/reference/jmap.md. */
  matches?: string[];
  attachments?: { partId: string; name: string | null }[];
  previewPartId?: string | null;
}

export interface GetResponse<T> {
  state: string;
  list: T[];
  notFound: Id[];
}

export interface QueryResponse {
  queryState: string;
  position: number;
  ids: Id[];
  total?: number;
  limit?: number;
  /** Mailrook's addition: true while some attachments cannot be searched yet. */
  isIndexing?: boolean;
}

/** Mailrook's additions to an error, for causes that its type does not identify. */
export interface RefusalDetails {
  reason?: string;
  /** Mailbox that the reason concerns. */
  name?: string;
  /** Address that the reason concerns. */
  address?: string;
  /** Line of a script's first error. */
  line?: number;
}

export interface SetError extends RefusalDetails {
  type: string;
  description?: string | null;
  properties?: string[];
  existingId?: Id;
  /** Blobs that do not exist, with the type `blobNotFound`. */
  notFound?: Id[];
}

export interface SetResponse<T> {
  oldState: string | null;
  newState: string;
  created: Record<string, T> | null;
  updated: Record<Id, unknown> | null;
  destroyed: Id[] | null;
  notCreated: Record<string, SetError> | null;
  notUpdated: Record<Id, SetError> | null;
  notDestroyed: Record<Id, SetError> | null;
}

export interface StateChange {
  "@type": "StateChange";
  changed: Record<Id, Record<string, string>>;
}

export interface Upload {
  accountId: Id;
  blobId: Id;
  type: string;
  size: number;
}

export interface FilterCondition {
  inMailbox?: Id;
  inMailboxOtherThan?: Id[];
  before?: string;
  after?: string;
  minSize?: number;
  maxSize?: number;
  hasKeyword?: string;
  notKeyword?: string;
  hasAttachment?: boolean;
  attachmentName?: string;
  text?: string;
  from?: string;
  to?: string;
  cc?: string;
  bcc?: string;
  subject?: string;
  body?: string;
  header?: [name: string, value: string];
}

export type Filter = FilterCondition | { operator: "AND" | "OR" | "NOT"; conditions: Filter[] };

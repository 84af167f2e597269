/** Objects of RFC 8620 and RFC 8621, as far as the client reads or writes them. */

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
}

export interface CoreCapability {
  maxSizeUpload: number;
  maxCallsInRequest: number;
  maxObjectsInGet: number;
  maxObjectsInSet: number;
}

export type MailboxRole = "inbox" | "archive" | "drafts" | "sent" | "junk" | "trash" | "flagged" | "important" | "all";

export interface Mailbox {
  id: Id;
  name: string;
  parentId: Id | null;
  role: MailboxRole | null;
  sortOrder: number;
  totalEmails: number;
  unreadEmails: number;
}

export interface EmailAddress {
  name: string | null;
  email: string;
}

/** Set of names, as JMAP writes it. */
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
}

export interface BodyValue {
  value: string;
  isTruncated?: boolean;
}

/** Email with all that reading and answering need. */
export interface Email extends EmailSummary {
  blobId: Id;
  messageId: string[] | null;
  inReplyTo: string[] | null;
  references: string[] | null;
  bcc: EmailAddress[] | null;
  replyTo: EmailAddress[] | null;
  sentAt: string | null;
  /** Absent in mail that an older version has kept for offline use. */
  bodyStructure?: BodyPart;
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

export interface SearchSnippet {
  emailId: Id;
  subject: string | null;
  preview: string | null;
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
}

export interface SetError {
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
  text?: string;
  from?: string;
  to?: string;
  cc?: string;
  bcc?: string;
  subject?: string;
  body?: string;
}

export type Filter = FilterCondition | { operator: "AND" | "OR" | "NOT"; conditions: Filter[] };

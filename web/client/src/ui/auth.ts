/** Requests under `/auth/`, which manage the user's credentials and sessions. */
import { fetchAnswer, fetchChecked } from "../jmap/http.ts";

export interface BrowserSession {
  id: string;
  device: string;
  address: string | null;
  lastUsed: string;
  current: boolean;
}

export interface AppPassword {
  name: string;
  created: string;
  lastUse: { at: string; protocol: string | null } | null;
}

export interface SecondFactor {
  enabled: boolean;
  recoveryCodesLeft: number;
}

/** The account's password and this browser's sign-in. */
export interface LoginFacts {
  hasPassword: boolean;
  /** The password is kept in LDAP. */
  isSynced: boolean;
  isSingleSignOn: boolean;
  /** Changes need no further proof for now. */
  isRecent: boolean;
}

export async function readAuth<T>(path: string): Promise<T> {
  return (await fetchAnswer(`/auth/${path}`)).json();
}

/** Sends a change without retries: a password or code generated for a lost response would never be seen. */
export async function changeAuth<T>(method: "POST" | "DELETE", path: string, body: object | null = null): Promise<T> {
  const headers = { "Content-Type": "application/json" };
  const response = await fetchChecked(`/auth/${path}`, {
    method,
    ...(body && { headers, body: JSON.stringify(body) }),
  });
  return response.status === 204 ? (null as T) : response.json();
}

/** Entry point: shows the account if the browser is signed in, and the sign-in form otherwise. */

import { effect, signal, useSignalEffect } from "@preact/signals";
import { render } from "preact";
import { App } from "./app.ts";
import { Connection, ownAccountId } from "./jmap/connection.ts";
import { endRetries, isSignedOut, SignedOut, sleep, whenUnanswered } from "./jmap/http.ts";
import { Outbox } from "./jmap/outbox.ts";
import { listenForKeys } from "./keyboard.ts";
import { forgetImageSenders } from "./mail/image-senders.ts";
import { changeSettings, settings } from "./mail/settings.ts";
import { takeMailtoLink } from "./mailto-handler.ts";
import { syncMailCache } from "./offline/mail-cache.ts";
import { readSnapshot, removeSnapshot } from "./offline/snapshot.ts";
import { endNotifications, followPush } from "./push.ts";
import { readCookie } from "./session/cookies.ts";
import { followLifetime, isAbandoned, stayOpenDuring } from "./session/lifetime.ts";
import { finishSignOut, type LockReason, lockReason, SETTLE_MS_MAX, signOut } from "./session/sign-out.ts";
import { openVault } from "./session/vault.ts";
import type { Texts } from "./texts/en.ts";
import { language, t } from "./texts/index.ts";
import { followLanguage } from "./texts/languages.ts";
import { AppContext } from "./ui/context.ts";
import { keyBuffer } from "./ui/drafts.ts";
import { prefetchLazyChunk, requireLazyChunk } from "./ui/lazy-loader.ts";
import { Shell } from "./ui/shell.tsx";
import { SignIn } from "./ui/sign-in.tsx";
import { resumeAfterSignOn } from "./ui/single-sign-on.ts";
import { WaitingLine } from "./ui/waiting-line.tsx";
import "./session/form-history.ts";
import "./styles/index.css";

type Place = { app: App } | { app: null; note: keyof Texts | undefined };

/** Maximum time that the page stays blank, to avoid flashing an empty list just before its rows arrive. */
const BLANK_MS_MAX = 150;

/** A search may be slow, and must not delay the start of push. */
const ROWS_WAIT_MS_MAX = 1_000;

/** Time for the browser to draw the first rows. */
const DRAWING_MS = 100;

/** Maximum time that the page waits for a translation. It then starts in English. */
const LANGUAGE_WAIT_MS_MAX = 1_000;

/** Time that signing out gives a server that is slow or failing over. */
const OUTAGE_WAIT_MS = 3_000;

const languageReady = Promise.race([followLanguage(), sleep(LANGUAGE_WAIT_MS_MAX)]);

const place = signal<Place | null>(null);

/** Reason why single sign-on has failed, until the user is signed in. */
let signOnFailure = resumeAfterSignOn();

/** Handles a missing or revoked session. The device may be lost, so only pending changes are kept in the browser. */
function close(app: App | null | undefined): void {
  removeSnapshot().catch(() => {});
  if (!app) return;
  app.stop();
  app.store.forget();
  endRetries();
  keyBuffer.value = "";
}

function leave(note?: keyof Texts): void {
  close(place.peek()?.app);
  place.value = { app: null, note };
}

/** Ends the session of a page that is already locked. Pending changes that miss the server wait for the next sign-in. */
async function leaveLocked(app: App, reason: LockReason): Promise<void> {
  const outage = whenUnanswered().then(() => sleep(OUTAGE_WAIT_MS));
  // Shortcuts would still act on the hidden mail.
  const ignore = (event: Event) => app.isStopped || event.stopImmediatePropagation();
  addEventListener("keydown", ignore, true);
  endNotifications().catch(() => {});
  const isSettled = (await Promise.race([app.settle(), outage, sleep(SETTLE_MS_MAX)])) && app.unsaved.size === 0;
  close(app);
  if (reason !== "idle") history.replaceState(null, "", "./");
  // The tab that signed out goes first, to get the provider's logout page. But it may be closed before it succeeds.
  const turn = reason === "otherTab" ? sleep(SETTLE_MS_MAX + OUTAGE_WAIT_MS) : Promise.resolve();
  const finished = turn.then(finishSignOut).then((provider) => provider ?? "./");
  if (reason === "user") {
    forgetImageSenders();
    // Leaving the page also clears its memory, but would hide the warning.
    const next = isSettled && (await Promise.race([finished, whenUnanswered(), sleep(SETTLE_MS_MAX)]));
    if (next) return location.replace(next);
  }
  place.value = { app: null, note: !isSettled ? "signOutUnsaved" : reason === "idle" ? "signedOut" : undefined };
}

effect(() => {
  const [app, reason] = [place.value?.app, lockReason.value];
  // Deferred, because the page may be starting.
  if (app && reason) queueMicrotask(() => void leaveLocked(app, reason));
});

/** Loads the rows first, because loading the rest of the client would delay them. */
async function begin(app: App, hasKeptMail: boolean): Promise<void> {
  const loaded = app.load();
  if (!hasKeptMail) await Promise.race([loaded, sleep(BLANK_MS_MAX)]);
  await languageReady;
  place.value = { app };
  // A user who is still signed in has tried to confirm a change.
  if (signOnFailure) app.notify(t(signOnFailure));
  signOnFailure = undefined;
  const stop = app.start();
  listenForKeys(app, stop);
  followLifetime(app.connection.session.mailrookBrowser, stop, (isImminent) => {
    if (isImminent) app.notify(t("idleSoon"));
    else if (app.notice.peek()?.text === t("idleSoon")) app.dismiss();
  });
  if (!hasKeptMail) await Promise.race([loaded, sleep(ROWS_WAIT_MS_MAX)]);
  await sleep(DRAWING_MS);
  if (app.isStopped) return;
  followPush(app, stop);
  const parts = await prefetchLazyChunk().catch(() => null);
  parts?.prepareFrame();
  void parts?.composersOf(app).resume();
  installWorker();
  void syncMailCache(app);
  await loaded;
}

/** The service worker caches the client's files for the next visit. */
function installWorker(): void {
  navigator.serviceWorker?.register("worker.js").catch(() => {});
}

async function enter(): Promise<void> {
  if (readCookie("signing-out")) {
    leave();
    return void finishSignOut();
  }
  isSignedOut.value = false;
  lockReason.value = null;
  try {
    const snapshot = settings.value.keepsMail ? await readSnapshot().catch(() => null) : null;
    const connection = await stayOpenDuring(Connection.open(snapshot?.session ?? null));
    const facts = connection.session.mailrookBrowser;
    if (await isAbandoned(facts)) {
      signOut("idle");
      leave("signedOut");
      return void finishSignOut();
    }
    if (facts?.isTemporary) changeSettings({ keepsMail: false, hasWebPush: false });
    await openVault(connection.session, connection.accountId);
    // Another user may have signed in from another tab.
    const own = snapshot && ownAccountId(snapshot.session) === connection.accountId ? snapshot : null;
    const link = takeMailtoLink();
    const app = new App(connection, await Outbox.open(connection), () => lockReason.peek() ?? leave("signedOut"), own);
    await begin(app, own !== null);
    if (link) await (await requireLazyChunk()).writeTo(app, link);
  } catch (error) {
    if (!(error instanceof SignedOut)) throw error;
    leave();
  }
}

function enterAfterForm(): void {
  signOnFailure = undefined;
  void enter();
}

function Root() {
  useSignalEffect(() => {
    document.documentElement.lang = language.value;
  });
  const here = place.value;
  return (
    <>
      <WaitingLine />
      {here?.app && lockReason.value && (
        <main class="sign-in">
          <p role="status">{t("signingOut")}</p>
        </main>
      )}
      {here?.app && !lockReason.value && (
        <AppContext.Provider value={here.app}>
          <Shell />
        </AppContext.Provider>
      )}
      {here?.app === null && <SignIn note={here.note} failure={signOnFailure} onSignedIn={enterAfterForm} />}
    </>
  );
}

void languageReady.then(() => render(<Root />, document.body));
void enter();

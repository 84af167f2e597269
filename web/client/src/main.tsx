/** Entry point: shows the account if the browser is signed in, and the sign-in form otherwise. */
import { signal, useSignalEffect } from "@preact/signals";
import { render } from "preact";
import { App } from "./app.ts";
import { Connection } from "./jmap/connection.ts";
import { isSignedOut, SignedOut, sleep } from "./jmap/http.ts";
import { Outbox } from "./jmap/outbox.ts";
import { listenForKeys } from "./keyboard.ts";
import { settings } from "./mail/settings.ts";
import { takeMailtoLink } from "./mailto-handler.ts";
import { syncMailCache } from "./offline/mail-cache.ts";
import { readSnapshot, removeSnapshot } from "./offline/snapshot.ts";
import { followPush } from "./push.ts";
import { language, t } from "./texts/index.ts";
import { followLanguage } from "./texts/languages.ts";
import { AppContext } from "./ui/context.ts";
import { prefetchLazyChunk, requireLazyChunk } from "./ui/lazy-loader.ts";
import { Shell } from "./ui/shell.tsx";
import { SignIn } from "./ui/sign-in.tsx";
import { resumeAfterSignOn } from "./ui/single-sign-on.ts";
import { WaitingLine } from "./ui/waiting-line.tsx";
import "./styles/index.css";

type Place = { app: App } | { app: null; isReturn: boolean };

/** Maximum time that the page stays blank, to avoid flashing an empty list just before its rows arrive. */
const BLANK_MS_MAX = 150;

/** A search may be slow, and must not delay the start of push. */
const ROWS_WAIT_MS_MAX = 1_000;

/** Time for the browser to draw the first rows. */
const DRAWING_MS = 100;

/** Maximum time that the page waits for a translation. It then starts in English. */
const LANGUAGE_WAIT_MS_MAX = 1_000;

const languageReady = Promise.race([followLanguage(), sleep(LANGUAGE_WAIT_MS_MAX)]);

const place = signal<Place | null>(null);

/** Reason why single sign-on has failed, until the user is signed in. */
let signOnFailure = resumeAfterSignOn();

/** Handles a missing or revoked session. The device may be lost, so only pending changes are kept in the browser. */
function leave(isReturn: boolean): void {
  place.peek()?.app?.stop();
  place.peek()?.app?.store.forget();
  removeSnapshot().catch(() => {});
  place.value = { app: null, isReturn };
}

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
  isSignedOut.value = false;
  try {
    const snapshot = settings.value.keepsMail ? await readSnapshot().catch(() => null) : null;
    const connection = await Connection.open(snapshot?.session ?? null);
    // Another user may have signed in from another tab.
    const own = snapshot?.session.username === connection.session.username ? snapshot : null;
    const link = takeMailtoLink();
    const app = new App(connection, await Outbox.open(connection), () => leave(true), own);
    await begin(app, own !== null);
    if (link) await (await requireLazyChunk()).writeTo(app, link);
  } catch (error) {
    if (!(error instanceof SignedOut)) throw error;
    leave(false);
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
      {here?.app && (
        <AppContext.Provider value={here.app}>
          <Shell />
        </AppContext.Provider>
      )}
      {here?.app === null && <SignIn isReturn={here.isReturn} failure={signOnFailure} onSignedIn={enterAfterForm} />}
    </>
  );
}

void languageReady.then(() => render(<Root />, document.body));
void enter();

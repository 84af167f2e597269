/** Start of the client: an account if the browser is signed in, the form to sign in otherwise. */
import { signal, useSignalEffect } from "@preact/signals";
import { render } from "preact";
import { App } from "./app.ts";
import { Connection } from "./jmap/connection.ts";
import { isSignedOut, SignedOut, sleep } from "./jmap/http.ts";
import { Outbox } from "./jmap/outbox.ts";
import { listenForKeys } from "./keyboard.ts";
import { settings } from "./mail/settings.ts";
import { followNews } from "./news.ts";
import { keepMail } from "./offline/keeper.ts";
import { readSnapshot, removeSnapshot } from "./offline/snapshot.ts";
import { language } from "./texts/index.ts";
import { AppContext } from "./ui/context.ts";
import { fetchLateParts } from "./ui/late.ts";
import { Shell } from "./ui/shell.tsx";
import { SignIn } from "./ui/sign-in.tsx";
import { WaitingLine } from "./ui/waiting-line.tsx";
import "./styles/index.css";

type Place = { app: App } | { app: null; isReturn: boolean };

/** Time for which the page stays blank, rather than drawing an empty list just before its rows come. */
const BLANK_MS_MAX = 150;

/** A search may take long, and must not hold up news. */
const ROWS_WAIT_MS_MAX = 1_000;

/** Time for the browser to draw the first rows. */
const DRAWING_MS = 100;

const place = signal<Place | null>(null);

/** The server does not know this browser. It may be on a lost device: only changes that wait stay in it. */
function leave(isReturn: boolean): void {
  place.peek()?.app?.stop();
  place.peek()?.app?.store.forget();
  removeSnapshot().catch(() => {});
  place.value = { app: null, isReturn };
}

/** First the rows; what else the client needs would delay them. */
async function begin(app: App, hasKeptMail: boolean): Promise<void> {
  const loaded = app.load();
  if (!hasKeptMail) await Promise.race([loaded, sleep(BLANK_MS_MAX)]);
  place.value = { app };
  const stop = app.start();
  listenForKeys(app, stop);
  if (!hasKeptMail) await Promise.race([loaded, sleep(ROWS_WAIT_MS_MAX)]);
  await sleep(DRAWING_MS);
  if (app.isStopped) return;
  followNews(app, stop);
  const parts = await fetchLateParts().catch(() => null);
  parts?.prepareFrame();
  installWorker();
  void keepMail(app);
}

/** The worker has the client's files at hand for the next visit. */
function installWorker(): void {
  navigator.serviceWorker?.register("worker.js").catch(() => {});
}

async function enter(): Promise<void> {
  isSignedOut.value = false;
  try {
    const snapshot = settings.value.keepsMail ? await readSnapshot().catch(() => null) : null;
    const connection = await Connection.open(snapshot?.session ?? null);
    // Another user may have signed in on another page.
    const own = snapshot?.session.username === connection.session.username ? snapshot : null;
    const app = new App(connection, await Outbox.open(connection), () => leave(true), own);
    await begin(app, own !== null);
  } catch (error) {
    if (!(error instanceof SignedOut)) throw error;
    leave(false);
  }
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
      {here?.app === null && <SignIn isReturn={here.isReturn} onSignedIn={() => void enter()} />}
    </>
  );
}

render(<Root />, document.body);
void enter();

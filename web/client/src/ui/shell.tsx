/** Main layout: folders, message list and reading pane. Small screens show one at a time. */

import { useSignal } from "@preact/signals";
import { signOut } from "../session/sign-out.ts";
import { formatCount, t } from "../texts/index.ts";
import { CommandMenu } from "./command-menu.tsx";
import { useApp } from "./context.ts";
import { startWriting } from "./drafts.ts";
import { Folders } from "./folders.tsx";
import { Help } from "./help.tsx";
import { Icon, IconButton } from "./icons.tsx";
import { Initials } from "./initials.tsx";
import { layout } from "./layout.ts";
import { lazyChunk, requireLazyChunk } from "./lazy-loader.ts";
import { ListPane } from "./list-pane.tsx";
import { Splitter } from "./splitter.tsx";

function JobProgress() {
  const progress = useApp().jobs.progress.value;
  if (!progress) return null;
  const { done, total, stop, undo } = progress;
  return (
    <div class="notice job">
      <div>
        {t("bulkRunning")}
        {/* Screen readers would announce every batch. */}
        <div aria-live="off">
          <progress aria-label={t("messages")} {...(total ? { value: done, max: total } : {})} />
          {total !== null && t("bulkProgress", { done: formatCount(done), total: formatCount(total) })}
        </div>
      </div>
      {undo && (
        <button type="button" title="z" onClick={undo}>
          {t("undo")}
        </button>
      )}
      <button type="button" onClick={stop}>
        {t("stop")}
      </button>
    </div>
  );
}

function NoticeLine() {
  const app = useApp();
  const notice = app.notice.value;
  return (
    <div class="notice-place" role="status">
      <JobProgress />
      {notice && (
        <div class="notice">
          <span>{notice.text}</span>
          {notice.undo && (
            <button type="button" title="z" onClick={() => app.undo()}>
              {t("undo")}
            </button>
          )}
          <IconButton icon="close" label={t("close")} onClick={() => app.dismiss()} />
        </div>
      )}
    </div>
  );
}

function Account() {
  const app = useApp();
  const email = app.connection.session.username;
  const name = app.identities.value.find((own) => own.email.toLowerCase() === email.toLowerCase())?.name ?? null;
  return (
    <CommandMenu class="quiet account" commands={[[t("signOut"), () => signOut()]]}>
      <Initials address={{ name, email }} />
      <span title={email}>
        <span class="visually-hidden">{t("signedInAs")} </span>
        {name && name !== email && <strong dir="auto">{name}</strong>}
        <small>{email}</small>
      </span>
    </CommandMenu>
  );
}

function focusList(): void {
  (document.querySelector<HTMLElement>(".row.open a") ?? document.querySelector<HTMLElement>(".row a"))?.focus();
}

export function Shell() {
  const app = useApp();
  const isMenuOpen = useSignal(false);
  const { view, search, threadId, emailId } = app.route.value;
  const asking = app.asking.value;
  const editedRule = app.editedRule.value;
  const appliedRules = app.appliedRules.value;
  const { ApplyDialog, ComposerWindows, Conversation, FiltersView, QuestionDialog, RuleEditor, SettingsView } =
    lazyChunk.value ?? {};
  if (!lazyChunk.value && (search || threadId || appliedRules || asking || view !== "mail")) void requireLazyChunk();
  const open = (view: "settings" | "filters" | "contacts") => {
    isMenuOpen.value = false;
    app.go({ view });
  };
  const write = () => startWriting(app);
  const { side, list } = layout.value;
  return (
    <div
      class={`shell ${threadId ? "reading" : ""} ${isMenuOpen.value ? "menu-open" : ""}`}
      style={{ "--side-width": side && `${side}px`, "--list-width": list && `${list}px` }}
    >
      <aside class="side">
        {view === "mail" && (
          <button type="button" class="skip" onClick={focusList}>
            {t("skipToList")}
          </button>
        )}
        <button type="button" class="primary compose" title="c" onClick={write}>
          <Icon name="drafts" />
          {t("compose")}
        </button>
        <Folders onPick={() => (isMenuOpen.value = false)} />
        {app.connection.supports("contacts") && (
          <button
            type="button"
            class="quiet to-settings"
            aria-current={view === "contacts" ? "page" : undefined}
            onClick={() => open("contacts")}
          >
            <Icon name="people" />
            {t("contacts")}
          </button>
        )}
        {app.filters.isSupported && (
          <button type="button" class="quiet to-settings to-filters" onClick={() => open("filters")}>
            <Icon name="filter" />
            {t("filters")}
          </button>
        )}
        <button type="button" class="quiet to-settings" onClick={() => open("settings")}>
          <Icon name="settings" />
          {t("settings")}
        </button>
        <Account />
        <Splitter pane="side" />
      </aside>
      {isMenuOpen.value && (
        <button type="button" class="curtain" aria-label={t("close")} onClick={() => (isMenuOpen.value = false)} />
      )}
      {view === "settings" ? (
        SettingsView && <SettingsView />
      ) : view === "contacts" ? (
        lazyChunk.value && <lazyChunk.value.ContactsPage />
      ) : view === "deleted" ? (
        lazyChunk.value && <lazyChunk.value.DeletedView />
      ) : view === "filters" ? (
        FiltersView && <FiltersView />
      ) : (
        <main class="panes">
          <ListPane onMenu={() => (isMenuOpen.value = true)} />
          {/* Ids repeat between accounts, so the pane keeps no state from one to the next. */}
          <div class="reading-pane" key={app.shown}>
            {threadId ? (
              Conversation && (
                <Conversation threadId={threadId} emailId={app.singleEmailId} matchId={search ? emailId : null} />
              )
            ) : (
              <p class="empty muted nothing-open">{t("nothingOpen")}</p>
            )}
          </div>
        </main>
      )}
      {view === "mail" && (
        <button
          type="button"
          class="primary compose-small"
          aria-label={t("compose")}
          title={t("compose")}
          onClick={write}
        >
          <Icon name="drafts" />
        </button>
      )}
      {ComposerWindows && <ComposerWindows />}
      {editedRule && RuleEditor && <RuleEditor key={editedRule} {...editedRule} />}
      {appliedRules && ApplyDialog && <ApplyDialog key={appliedRules} rules={appliedRules} />}
      {app.isHelpOpen.value && <Help />}
      {asking && QuestionDialog && <QuestionDialog key={asking} {...asking} />}
      <NoticeLine />
    </div>
  );
}

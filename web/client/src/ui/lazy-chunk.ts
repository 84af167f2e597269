/** Code that the list does not need: reader, composer, search, settings. One chunk, as each request delays the others. */
import "../styles/lazy.css";

export { ContactsPage } from "../contacts/entry-points.tsx";
export { startTransfer } from "../mail/transfer.ts";
export { keepWebPush } from "../offline/web-push.ts";
export { SearchForm } from "../search/form.tsx";
export { SearchHints } from "../search/hints.tsx";
export { Query } from "../search/query.ts";
export { SearchRemarks } from "../search/remarks.tsx";
export { SavedSearchCommands, SavedSearchLinks } from "../search/saved-search-views.tsx";
export { MarkedLine, ResultPreview } from "../search/snippets.tsx";
export { ApplyDialog } from "./apply-dialog.tsx";
export { answer, editDraft, openTemplate, writeNew, writeTo } from "./compose.ts";
export { ComposerWindows } from "./composer.tsx";
export { composersOf } from "./composers.ts";
export { Conversation } from "./conversation.tsx";
export { saveFile } from "./download.ts";
export { prepareFrame } from "./empty-frames.ts";
export { FiltersView } from "./filters-view.tsx";
export { createFolder, deleteFolder, moveFolder, renameFolder } from "./folder-commands.ts";
export { LabelDialog, SidebarLabels } from "./labels.tsx";
export { QuestionDialog } from "./question-dialog.tsx";
export { RuleEditor } from "./rule-editor.tsx";
export { cancelMoved, offerToCancel, ScheduledLine, sendTimes } from "./scheduled.tsx";
export { SettingsView } from "./settings-view.tsx";
export { ShareDialog } from "./share-dialog.tsx";
export { SortMenu } from "./sort-menu.tsx";

/** All that the list does not need: reading, writing, settings. One file, as each request delays the others. */
export { answer, writeNew, writeTo } from "./compose.ts";
export { Composer } from "./composer.tsx";
export { Conversation } from "./conversation.tsx";
export { prepareFrame } from "./empty-frames.ts";
export { SettingsView } from "./settings-view.tsx";

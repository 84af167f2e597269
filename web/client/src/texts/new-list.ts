/** Strings to be merged into the language files. */
export const list = {
  // Folders
  create: "Create",
  folderExists: "There is already a folder with this name.",
  folderNameInvalid: "This name cannot be used. Try a shorter one, without a slash.",
  folderNotSaved: "The folder could not be saved.",
  folderNotDeleted: "The folder could not be deleted.",
  markAllRead: "Mark all as read",
  signedInAs: "Signed in as",
  // List
  "count.messages": "{count} messages",
  "count.messages.one": "1 message",
  "count.conversations": "{count} conversations",
  "count.conversations.one": "1 conversation",
  allSelected: "All selected",
  wasAnswered: "Answered",
  wasForwarded: "Forwarded",
  noStarred: "No starred mail",
  "resize.side": "Width of the folder list",
  "resize.list": "Width of the message list",
  compactRows: "Compact message list",
  // Actions
  deleteSelectedConfirm: "Delete all selected messages for good? This cannot be undone.",
  discardTitle: "Discard changes",
  // Notices
  markedRead: "Marked as read",
  markedUnread: "Marked as unread",
  unstarred: "Stars removed",
  bulkRunning: "Working. Keep this page open.",
  bulkProgress: "{done} of {total}",
  bulkStopped: "Stopped after {done} of {total} messages",
  bulkFailed: "The server stopped this after {done} of {total} messages.",
  bulkNotStarted: "The server could not list all messages. Please try again.",
  bulkRefused: "Messages that could not be changed: {count}",
  // Search
  "search.older_than": "older than 30 days",
  searchCombine: "Combine with OR and (brackets). A minus excludes: -word",
  searchUnknown: "Not understood, and searched as plain text: {terms}",
  searchFileName: "“filename:” also finds mail with an attachment that has the word in its subject or text.",
  // Keyboard
  "key.scroll": "Scroll the open message",
};

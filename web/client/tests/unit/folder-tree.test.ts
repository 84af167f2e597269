import assert from "node:assert/strict";
import { test } from "node:test";
import type { Mailbox } from "../../src/jmap/types.ts";
import { folderRows, visibleRows } from "../../src/ui/folder-tree.ts";

/** A folder's id is its path, and each has one unread message. */
const rows = folderRows(
  ["B", "A/10 Phase", "A/2 Phase/X", "A/2 Phase/Y", "A/2 Phase", "A"].map((id) => {
    const [name, ...parents] = id.split("/").reverse();
    return {
      id,
      name,
      parentId: parents.reverse().join("/") || null,
      role: null,
      sortOrder: 0,
      unreadEmails: 1,
    } as Mailbox;
  }),
);

const shown = (collapsed: string[], open?: string) =>
  visibleRows(rows, (id) => !collapsed.includes(id), open).map(
    ({ mailbox, hiddenUnread }) => `${mailbox.name}+${hiddenUnread}`,
  );

test("numbers in folder names sort by value", () => {
  assert.deepEqual(shown([]), ["A+0", "2 Phase+0", "X+0", "Y+0", "10 Phase+0", "B+0"]);
});

test("a collapsed folder counts the unread mail that it hides, and does not hide the open folder", () => {
  assert.deepEqual(shown(["A/2 Phase", "B"]), ["A+0", "2 Phase+2", "10 Phase+0", "B+0"]);
  assert.deepEqual(shown(["A", "A/2 Phase"]), ["A+4", "B+0"]);
  assert.deepEqual(shown(["A", "A/2 Phase"], "A/2 Phase/Y"), ["A+3", "Y+0", "B+0"]);
});

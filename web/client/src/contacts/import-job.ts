/** Imports files into the address book, and accounts for each of their entries. */
import { signal } from "@preact/signals";
import { MethodError } from "../jmap/connection.ts";
import type { SetError } from "../jmap/types.ts";
import { inParts } from "../mail/store.ts";
import { UnknownEncoding } from "../text-encoding.ts";
import { formatSize, t } from "../texts/index.ts";
import type { AddressBook } from "./address-book.ts";
import { pathSegment, titleOf } from "./card.ts";
import { type FileEntry, UnknownFormat } from "./file-entries.ts";
import { type PlannedGroup, planImport } from "./import-plan.ts";
import { fitPhotos } from "./photos.ts";
import { readContactFile } from "./read-file.ts";
import { refusalReason } from "./refusals.ts";

/** A file is converted in memory. This is room for a few thousand cards with photos. */
const FILE_BYTES_MAX = 100_000_000;

/** A request holds at most 10 MB and 100,000 JSON values. */
const CARDS_PER_CALL = 200;
const CHARS_PER_CALL = 500_000;

/** The server's limit. A far larger card would fail its whole request. */
const CARD_CHARS_MAX = 262_144;

export interface ImportReport {
  fileName: string;
  /** Names of contacts and groups. */
  added: string[];
  existing: string[];
  /** Each with its line, name and reason. */
  skipped: string[];
  remarks: string[];
  /** Reason why the file could not be imported at all. */
  failure: string | null;
}

export class ImportJob {
  /** One for each file that is finished. */
  readonly reports = signal<ImportReport[]>([]);
  /** The share of the current file that is stored; null at the end. */
  readonly progress = signal<number | null>(0);

  /** Files that can be imported only once the user has chosen their encoding. */
  readonly undecoded: File[] = [];

  constructor(private readonly book: AddressBook) {}

  /** Never rejects: the reports name the failures. */
  async run(files: File[], encoding?: string): Promise<void> {
    for (const file of files) {
      const report: ImportReport = {
        fileName: file.name,
        added: [],
        existing: [],
        skipped: [],
        remarks: [],
        failure: null,
      };
      try {
        if (file.size > FILE_BYTES_MAX) report.failure = t("importTooLarge", { size: formatSize(FILE_BYTES_MAX) });
        else await this.importFile(file, report, encoding);
      } catch (error) {
        report.failure = error instanceof UnknownFormat ? t("importUnknown") : refusalReason(error);
        if (error instanceof UnknownEncoding) {
          report.failure = t("importNotUtf8");
          this.undecoded.push(file);
        }
      }
      this.reports.value = [...this.reports.peek(), report];
    }
    await this.book.sync().catch(() => {});
    this.progress.value = null;
  }

  private async importFile(file: File, report: ImportReport, encoding?: string): Promise<void> {
    const { entries, otherColumns } = readContactFile(new Uint8Array(await file.arrayBuffer()), encoding);
    for (const { fault, ...entry } of entries) {
      if (fault) report.skipped.push(describe(entry, t(fault === "size" ? "contactTooLarge" : `import.${fault}`)));
    }
    await this.book.settle();
    const sound = entries.filter(({ fault }) => !fault);
    const plan = await planImport(sound, this.book.cards.peek());
    report.existing = plan.existing.map(({ card }) => titleOf(card));
    await this.add(plan.added, report);
    if (otherColumns.length > 0 && report.added.length > 0) {
      report.remarks.unshift(t("importInNotes", { text: otherColumns.join(", ") }));
    }
    await this.add(plan.groups.filter(({ existing }) => !existing).map(groupEntry), report);
    await this.extendGroups(plan.groups, report);
  }

  private async add(entries: FileEntry[], report: ImportReport): Promise<void> {
    let [batch, chars]: [FileEntry[], number] = [[], 0];
    for (const [index, entry] of entries.entries()) {
      if (!(await fitPhotos(entry.card))) report.remarks.push(describe(entry, t("importNoPhoto")));
      const { length } = JSON.stringify(entry.card);
      if (length > CARD_CHARS_MAX) report.skipped.push(describe(entry, t("contactTooLarge")));
      else {
        batch.push(entry);
        chars += length;
      }
      if (batch.length < CARDS_PER_CALL && chars < CHARS_PER_CALL && index < entries.length - 1) continue;
      await this.create(batch, report);
      [batch, chars] = [[], 0];
      this.progress.value = (index + 1) / entries.length;
    }
  }

  private async create(entries: FileEntry[], report: ImportReport): Promise<void> {
    const create = Object.fromEntries(entries.map(({ card }, index) => [`c${index}`, card]));
    let failure: unknown;
    const result = await this.book.setMany({ create }).catch((error) => {
      failure = error;
    });
    for (const [index, entry] of entries.entries()) {
      const error = result?.notCreated?.[`c${index}`];
      if (result?.created?.[`c${index}`]) {
        report.added.push(titleOf(entry.card));
        report.remarks.push(...entry.unread.map((text) => describe(entry, t("importInNotes", { text }))));
      } else if (error?.type === "alreadyExists") report.existing.push(titleOf(entry.card));
      else report.skipped.push(describe(entry, failure ? refusalReason(failure) : reasonOf(error)));
    }
  }

  private async extendGroups(groups: PlannedGroup[], report: ImportReport): Promise<void> {
    const changed = groups.flatMap(({ existing, members }) => {
      if (!existing || members.size === 0) return [];
      const patch = Object.fromEntries(
        [...members].map((uid) => [existing.members ? `members/${pathSegment(uid)}` : uid, true]),
      );
      return [[existing.id, existing.members ? patch : { members: patch }] as const];
    });
    const errors: Record<string, SetError> = {};
    for (const part of inParts(changed, CARDS_PER_CALL)) {
      Object.assign(errors, (await this.book.setMany({ update: Object.fromEntries(part) })).notUpdated);
    }
    for (const group of groups) {
      const error = errors[group.existing?.id ?? ""];
      if (error) report.skipped.push(describe(group, reasonOf(error)));
      else if (group.existing) report.existing.push(titleOf(group.existing));
    }
  }
}

const reasonOf = (error: SetError | undefined) => refusalReason(new MethodError(error?.type ?? "serverFail"));

function groupEntry({ line, card, members }: PlannedGroup): FileEntry {
  return { line, card: { ...card, members: Object.fromEntries([...members].map((uid) => [uid, true])) }, unread: [] };
}

function describe({ line, card }: Pick<FileEntry, "line" | "card">, text: string): string {
  const name = titleOf(card);
  return `${t("importLine", { line })}${name && ` (${name})`}: ${text}`;
}

/** Progress and outcome of an import. */
import { useLayoutEffect, useRef } from "preact/hooks";
import { ENCODINGS } from "../text-encoding.ts";
import { formatCount, language, t } from "../texts/index.ts";
import type { ImportJob, ImportReport } from "./import-job.ts";

const SECTIONS = ["added", "existing", "skipped", "remarks"] as const;

interface Props {
  job: ImportJob;
  onRetry: (files: File[], encoding?: string) => void;
  onClose: () => void;
}

export function ImportResult({ job, onRetry, onClose }: Props) {
  const encoding = useRef<HTMLSelectElement>(null);
  const names = new Intl.DisplayNames(language.value, { type: "language" });
  const progress = job.progress.value;
  const asksEncoding = progress === null && job.undecoded.length > 0;
  const heading = useRef<HTMLHeadingElement>(null);
  useLayoutEffect(() => heading.current?.focus(), []);
  return (
    <div class="fields">
      <h2 ref={heading} tabIndex={-1}>
        {t("importContacts")}
      </h2>
      <p role="status">{t(progress === null ? "applyFinished" : "bulkRunning")}</p>
      {job.reports.value.map((report, index) => (
        <Report key={index} report={report} />
      ))}
      {asksEncoding && (
        <label>
          {`${t("importEncoding")} (${job.undecoded.map(({ name }) => name).join(", ")})`}
          <select ref={encoding}>
            {Object.entries(ENCODINGS).map(([label, tags]) => (
              <option key={label} value={label}>{`${label}: ${tags.map((tag) => names.of(tag)).join(", ")}`}</option>
            ))}
          </select>
        </label>
      )}
      {progress === null ? (
        <p class="buttons">
          {asksEncoding && (
            <button type="button" class="primary" onClick={() => onRetry(job.undecoded, encoding.current?.value)}>
              {t("tryAgain")}
            </button>
          )}
          <button type="button" class={asksEncoding ? "" : "primary"} onClick={onClose}>
            {t("done")}
          </button>
        </p>
      ) : (
        <progress aria-label={t("importContacts")} value={progress} />
      )}
    </div>
  );
}

function Report({ report }: { report: ImportReport }) {
  const shown = SECTIONS.filter((section) => report[section].length > 0 || (section === "added" && !report.failure));
  return (
    <div class="script-status">
      <strong dir="auto">{report.fileName}</strong>
      {report.failure && <p class="warning">{report.failure}</p>}
      {shown.map((section) => (
        <details key={section} open={section === "skipped" || section === "remarks"}>
          <summary>{t(`import.${section}`, { count: formatCount(report[section].length) })}</summary>
          {/* One text, because it may have thousands of lines. */}
          <p class="hint">{report[section].join("\n")}</p>
        </details>
      ))}
    </div>
  );
}

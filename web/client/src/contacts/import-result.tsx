/** Progress and outcome of an import. */
import { useLayoutEffect, useRef } from "preact/hooks";
import { formatCount, t } from "../texts/index.ts";
import type { ImportJob, ImportReport } from "./import-job.ts";

const SECTIONS = ["added", "existing", "skipped", "remarks"] as const;

export function ImportResult({ job, onClose }: { job: ImportJob; onClose: () => void }) {
  const progress = job.progress.value;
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
      {progress === null ? (
        <p class="buttons">
          <button type="button" class="primary" onClick={onClose}>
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

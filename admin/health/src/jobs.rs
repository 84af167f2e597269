//! Metrics and problems of background jobs.

use mailrook_admin_api::{Finding, Severity, Subsystem};
use mailrook_admin_types::metrics::{MetricKind, MetricsPage};
use mailrook_supervisor::{JobProblem, JobStatus};
use mailrook_types::Domain;

/// Adds the failure counters of each job. The label is `name`, because Prometheus reserves `job`.
pub fn add_job_metrics(page: &mut MetricsPage, jobs: &[JobStatus]) {
    let series = jobs.iter().flat_map(|job| {
        [("crash", job.crashes), ("error", job.errors)].map(|(kind, count)| {
            let labels = vec![("name", job.name.to_owned()), ("kind", kind.to_owned())];
            (labels, count)
        })
    });
    page.add(
        MetricKind::Counter,
        "background_job_failures_total",
        "Crashes and failed runs of this node's background jobs.",
        series,
    );
}

/// Reports a job that has crashed or keeps failing on the node named `node`.
pub fn job_problem(host: &Domain, node: &str, job: &JobStatus) -> Option<Finding> {
    let (state, advice) = match job.problem? {
        JobProblem::Crashed => (
            "has crashed",
            "It restarts automatically. Report the panic in that node's log as a bug. This notice \
             clears once the job has run for an hour without a crash, or when the node restarts.",
        ),
        JobProblem::Failing => (
            "keeps failing",
            "Search that node's log for the job's name to find the cause. This notice clears when \
             the job succeeds.",
        ),
    };
    // The node's name keeps the finding apart from the same failure on another node.
    let found = format!("The background job {} of {node} {state}.", job.name);
    let finding = Finding::new(Severity::Warning, "node", host, found);
    Some(finding.with_advice(advice).in_subsystem(Subsystem::Server))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn job(problem: Option<JobProblem>) -> JobStatus {
        JobStatus { name: "scrub", crashes: 2, errors: 0, problem }
    }

    #[test]
    fn only_a_current_problem_is_reported() {
        let host = Domain::parse("mail.example.test").unwrap();
        assert!(job_problem(&host, "n1", &job(None)).is_none());
        let finding = job_problem(&host, "n1", &job(Some(JobProblem::Crashed))).unwrap();
        assert_eq!(finding.found, "The background job scrub of n1 has crashed.");
    }

    #[test]
    fn failures_are_counted_by_job_and_kind() {
        let mut page = MetricsPage::default();
        add_job_metrics(&mut page, &[job(None)]);
        assert!(page.into_text().ends_with(
            "mailrook_background_job_failures_total{name=\"scrub\",kind=\"crash\"} 2\n\
             mailrook_background_job_failures_total{name=\"scrub\",kind=\"error\"} 0\n"
        ));
    }
}

//! DMARC and TLS reports to other domains. Every node that accepts mail collects counts, and one
//! node writes each domain's report.

use std::sync::Arc;

use mailrook_config::Config;
use mailrook_dns::Resolve;
use mailrook_reports::{AggregateReportSender, DmarcResultCollector};
use mailrook_smtp_server::DomainSigners;
use mailrook_store_client::StoreClient;
use mailrook_supervisor::Supervisor;

use super::settings;

/// Starts sending DMARC and TLS reports, if a sender address is configured. Returns the counter for
/// DMARC reports, if they are enabled.
///
/// # Errors
/// Fails if the configuration is invalid.
pub fn start(
    config: &Config,
    dns: Option<&Arc<dyn Resolve>>,
    client: &StoreClient,
    jobs: &mut Supervisor,
) -> Result<Option<DmarcResultCollector>, String> {
    let outgoing = &config.outgoing;
    let settings = settings::reports(config);
    let (Some(dns), Some(settings), true) = (dns, settings, outgoing.send) else {
        return Ok(None);
    };
    let wants_counts = config.reports.dmarc;
    let store = Arc::new(client.clone());
    let collector = DmarcResultCollector::new(Arc::clone(&store) as _);
    let roots = mailrook_net::trusted_roots(outgoing.ca_file.as_deref())?;
    let reporter = AggregateReportSender::new(
        settings,
        Arc::clone(&store) as _,
        Arc::clone(&store) as _,
        Arc::clone(dns),
        Some(Arc::new(DomainSigners::new(store, config.hostname.clone()))),
        roots,
    );
    jobs.spawn("aggregate-reports", reporter, |reporter| reporter.run());
    if !wants_counts {
        return Ok(None);
    }
    jobs.spawn_graceful("dmarc-counters", collector.clone(), |collector, mut shutdown| {
        Box::pin(async move { collector.run(shutdown.wait_for_request()).await })
    });
    Ok(Some(collector))
}

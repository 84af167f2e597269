//! Outbound mail. Each node that accepts mail runs the queue, and any such node can send any
//! message.

mod settings;
mod standby;

use std::{sync::Arc, time::Duration};

use mailrook_config::Config;
use mailrook_dns::Resolve;
use mailrook_routing::mta_sts::{HttpsPolicyFetcher, MtaStsPolicyCache};
use mailrook_sender::{
    BackendTransport, LocalTransport, MtaStsPolicyTable, QueueRunner, QueueRunnerHandle,
    RoutingTransport, SmtpTransport, SmtpTransportDependencies, SrsRewriter, TlsReportCollector,
    TrafficShaper,
};
use mailrook_sieve_delivery::{SieveDelivery, SieveDependencies};
use mailrook_sieve_store::SieveStore;
use mailrook_smtp_server::{DomainSigners, QueuedMailJournal, SieveOutbound};
use mailrook_store_api::Mailstore;
use mailrook_store_client::StoreClient;
use mailrook_supervisor::supervise;
use mailrook_types::StoreClientId;
use tokio::{task::JoinHandle, time::timeout};
use tracing::info;

pub use standby::{SenderRequest, SpfStandby};

/// Timeout for flushing the remaining TLS report counters at shutdown.
const LAST_REPORTS_MAX: Duration = Duration::from_secs(5);

/// Outbound queue of a front end.
pub struct OutgoingMail {
    runner: QueueRunner,
    standby: Arc<SpfStandby>,
    reports: Option<TlsReportCounter>,
    sieve: Arc<SieveDelivery>,
    backends: BackendTransport,
    shaper: Arc<TrafficShaper>,
}

/// Counts the results of TLS connections to remote hosts.
struct TlsReportCounter {
    counted: Arc<TlsReportCollector>,
    table: StoreClient,
    writing: JoinHandle<()>,
}

impl OutgoingMail {
    /// Starts delivering queued mail.
    ///
    /// # Errors
    /// Fails if the configuration is invalid or the account directory returns an error.
    pub async fn start(
        config: &Config,
        client: &StoreClient,
        tracer: mailrook_trace::Tracer,
        resolver: Arc<dyn Resolve>,
    ) -> Result<OutgoingMail, String> {
        let store = Arc::new(client.clone());
        let id = client.client_id().await.map_err(|error| error.to_string())?;
        let standby = Arc::new(SpfStandby::new(config, Arc::clone(&resolver)));
        let wants_reports = config.outgoing.send && config.outgoing.tls_reports;
        // Without a sender address, no reports are sent, so the counts would be unused.
        let wants_reports = wants_reports && config.reports.from.is_some();
        let reports = wants_reports.then(|| TlsReportCounter::start(client, &resolver, id));
        let counted = reports.as_ref().map(|reports| Arc::clone(&reports.counted));
        let directory = Arc::new(client.cached_directory());
        let returns = SrsRewriter::new(Arc::clone(&directory) as _, Arc::clone(&store) as _);
        let local = LocalTransport::new(Arc::clone(&store) as _, Arc::clone(&store) as _);
        let local = local.with_cached_directory(Arc::clone(&directory) as _);
        let local = local.with_system_mail_to(config.local.mail_to.clone());
        let sieve = Arc::new(sieve_delivery(config, client));
        let local = local.with_sieve(Arc::clone(&sieve));
        let remote = match config.outgoing.send {
            true => Some(remote(config, client, resolver, counted)?),
            false => None,
        };
        let hostname = config.hostname.clone();
        let backends = BackendTransport::new(Arc::clone(&directory) as _, hostname, remote.clone());
        let local = local.with_backends(backends.clone());
        let transport = RoutingTransport {
            local: local.with_forwarding(Arc::clone(&store) as _, Arc::new(returns)),
            remote,
        };
        if transport.remote.is_none() {
            info!("mail for remote recipients stays in the queue: outgoing.send = false");
        }
        let mut settings = settings::sender(config)?;
        settings.tracer = tracer;
        settings.standby = Arc::clone(&standby.is_active);
        settings.clone_mark = Some(mailrook_recovery_state::CloneMark(Arc::clone(&directory) as _));
        let shaper =
            Arc::new(TrafficShaper::new(Arc::clone(&store) as _, settings.unreachable_retry_delay));
        settings.shaper = Some(Arc::clone(&shaper));
        settings.return_paths = Some(mailrook_sender::ReturnPaths::new(
            Arc::clone(&directory) as _,
            Arc::clone(&store) as _,
        ));
        let policies = mailrook_sender::SenderPolicies::new(
            Arc::clone(&directory) as _,
            Arc::clone(&store) as _,
            Arc::clone(&store) as _,
        );
        let scheduled = super::scheduled_mail::ScheduledMailboxes(client.clone());
        policies.check_releases_with(Box::new(scheduled));
        settings.sender_policies = Some(policies);
        let signers = DomainSigners::new(Arc::clone(&directory) as _, config.hostname.clone());
        let signers = Arc::new(signers);
        settings.journal = Some(Arc::new(QueuedMailJournal::new(
            directory,
            Arc::clone(&store) as _,
            Some(Arc::clone(&signers) as _),
            config.hostname.clone(),
            client.memory_pool().clone(),
        )));
        settings.dsn_signer = Some(signers);
        Ok(OutgoingMail {
            runner: QueueRunner::start(store, Arc::new(transport), id, settings),
            standby,
            reports,
            sieve,
            backends,
            shaper,
        })
    }

    /// Handle through which sessions enqueue mail.
    pub fn session_dependencies(
        &self,
        config: &Config,
        client: &StoreClient,
    ) -> mailrook_smtp_server::OutgoingMailDependencies {
        let store = Arc::new(client.clone());
        mailrook_smtp_server::OutgoingMailDependencies {
            queue: Arc::clone(&store) as _,
            runner: Some(self.handle()),
            lifetime: config.outgoing.expire_after.0,
            signers: Some(Arc::new(DomainSigners::new(
                Arc::new(client.cached_directory()),
                config.hostname.clone(),
            ))),
            backends: Some(self.backends.clone()),
            tables: store,
        }
    }

    /// Delivery through Sieve scripts, which sessions share with the queue.
    pub fn sieve(&self) -> Arc<SieveDelivery> {
        Arc::clone(&self.sieve)
    }

    /// Transport to external back ends, for health reporting.
    pub fn backends(&self) -> BackendTransport {
        self.backends.clone()
    }

    /// Rates and pauses, for health reporting.
    pub fn shaper(&self) -> Arc<TrafficShaper> {
        Arc::clone(&self.shaper)
    }

    /// Standby of a new node.
    pub fn standby(&self) -> Arc<SpfStandby> {
        Arc::clone(&self.standby)
    }

    /// Handle of the queue runner, for locally submitted mail and metrics.
    pub fn handle(&self) -> QueueRunnerHandle {
        self.runner.handle()
    }

    /// Stops once all in-flight deliveries have their final reply, or after `grace`. The remaining
    /// mail is delivered by other front ends, or by this node after its restart.
    pub async fn stop(self, grace: Duration) {
        self.runner.stop(grace).await;
        if let Some(TlsReportCounter { counted, table, writing }) = self.reports {
            writing.abort();
            let written = timeout(LAST_REPORTS_MAX, counted.write(&table)).await;
            if written.is_err() {
                info!("TLS report counts since the last flush are lost");
            }
        }
    }
}

fn sieve_delivery(config: &Config, client: &StoreClient) -> SieveDelivery {
    let (store, directory) = (Arc::new(client.clone()), Arc::new(client.cached_directory()));
    let hostname = config.hostname.clone();
    let signers = DomainSigners::new(Arc::clone(&directory) as _, hostname.clone());
    let outbound = SieveOutbound::new(
        Arc::clone(&directory) as _,
        Arc::clone(&store) as _,
        Arc::new(signers),
        hostname.clone(),
    );
    let settings = config.sieve.clone();
    SieveDelivery::new(SieveDependencies {
        store: SieveStore::new(Arc::clone(&store) as _, Arc::clone(&directory) as _, settings),
        mailstore: store,
        directory,
        outbound: Arc::new(outbound),
        hostname,
        lifetime: config.outgoing.expire_after.0,
    })
}

impl TlsReportCounter {
    fn start(
        client: &StoreClient,
        resolver: &Arc<dyn Resolve>,
        id: StoreClientId,
    ) -> TlsReportCounter {
        let counted = Arc::new(TlsReportCollector::new(Arc::clone(resolver), id));
        let writing = tokio::spawn({
            let (counted, table) = (Arc::clone(&counted), client.clone());
            async move { supervise("tls-report-counters", || counted.run(&table)).await }
        });
        TlsReportCounter { counted, table: client.clone(), writing }
    }
}

fn remote(
    config: &Config,
    client: &StoreClient,
    resolver: Arc<dyn Resolve>,
    reports: Option<Arc<TlsReportCollector>>,
) -> Result<SmtpTransport, String> {
    let outgoing = &config.outgoing;
    let roots = mailrook_net::trusted_roots(outgoing.ca_file.as_deref())?;
    let policies = match outgoing.mta_sts {
        true => {
            let fetcher = HttpsPolicyFetcher::new(Arc::clone(&resolver), Arc::clone(&roots));
            Some(
                MtaStsPolicyCache::new(Arc::clone(&resolver), Arc::new(fetcher))
                    .with_store(Arc::new(MtaStsPolicyTable(Arc::new(client.clone())))),
            )
        }
        false => None,
    };
    Ok(SmtpTransport::new(SmtpTransportDependencies {
        settings: settings::remote(config)?,
        resolver,
        policies,
        roots,
        reports,
    }))
}

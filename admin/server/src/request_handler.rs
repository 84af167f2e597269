//! Handles admin requests through the store's traits.

use std::{sync::Arc, time::Duration};

use futures::future::BoxFuture;
use mailrook_account_sync::service::SyncService;
use mailrook_admin_api::{
    AccountInfo, AccountLocation, AccountUsage, AdminReply, AdminRequest, AliasInfo, ClusterStatus,
    ErasureReport, FIRST_PASSWORD, HistoryRange, LocalClusterView, MailboxInfo, MetricHistory,
    Overview, PasswordInfo, PasswordScope, ReloadResult, Secret, Section, ServerHealth,
    ServerStatus, ShardVerification,
};
pub(crate) use mailrook_admin_host::AdminError;
use mailrook_admin_host::{
    BackupHost, FolderRestoreHost, MigrationHost, SessionHost, SiteSettingsHost,
};
use mailrook_auth::hash_password;
use mailrook_bayes::JunkClassifier;
use mailrook_directory::display_name::DisplayNameCache;
use mailrook_limits::quota::finite;
use mailrook_net::BlockingPool;
use mailrook_sender::DsnGenerator;
use mailrook_sieve_store::SieveStore;
use mailrook_store_api::{
    AccountDirectory, DirectoryCalls, MailQueue, Mailstore, SharedTables, StoreError, StoreFuture,
    meta::{
        AccountRecord, AliasRecord, Credential, CredentialScope, MetaCommand, MetaRefusal,
        NewAccount, meta_command, meta_query,
    },
};
use mailrook_types::{AccountId, Address, Domain, NodeId, SpecialUse, Timestamp};
use tokio::sync::Mutex;

use super::{
    account_names::named_account_info,
    doctor::ExaminationInput,
    drafts::Drafts,
    listing::{AddressRange, page_size},
    node_addresses::NodeAddresses,
    operator::Operator,
    records::PublicSite,
};

/// Maximum records per reply. Clients request the next page with `after`.
pub(super) const PAGE: u32 = 1000;

/// Interface to the running server process.
pub trait ServerHost: Send + Sync + 'static {
    /// Generator for the DSNs sent to senders.
    fn reporter(&self) -> DsnGenerator;
    /// Returns the server's status.
    fn status(&self) -> BoxFuture<'_, ServerStatus>;
    /// Returns the status for frequent checks; the queue and backup parts may be cached.
    fn cached_status(&self) -> BoxFuture<'_, ServerStatus> {
        self.status()
    }
    /// Returns the summary of the status, for frequent polling.
    fn overview(&self) -> BoxFuture<'_, Overview> {
        Box::pin(async { mailrook_doctor::overview(self.cached_status().await) })
    }
    /// Reads the cluster's metric history; `None` once the store is closed.
    fn metric_history(&self, _range: HistoryRange) -> BoxFuture<'_, Option<MetricHistory>> {
        Box::pin(async { None })
    }
    /// Returns the server's health, from local state only.
    fn health(&self) -> ServerHealth;
    /// Returns the input for the `doctor` checks, or the reason why it is unavailable.
    fn examined(&self) -> BoxFuture<'_, Result<ExaminationInput, String>>;
    /// Returns the sessions of all nodes.
    fn sessions(&self) -> Arc<dyn SessionHost>;
    /// Reloads certificates and settings, and reports what changed and what needs a restart.
    fn reload(&self) -> Result<ReloadResult, String>;
    /// Returns the interface to the nodes' settings.
    fn site_settings(&self) -> Option<&dyn SiteSettingsHost> {
        None
    }
    /// Removes the logged errors from the status.
    fn clear_errors(&self);
    /// Starts a scrub on all nodes.
    fn start_scrub(&self) -> BoxFuture<'_, Result<(), AdminError>> {
        Box::pin(async { Err(AdminError::Refused("this server has no store".to_owned())) })
    }
    /// Requests the renewal of ACME certificates, and returns a note for the administrator.
    fn renew_certificates(
        &self,
        _name: Option<Domain>,
        _new_key: bool,
    ) -> BoxFuture<'_, Result<String, AdminError>> {
        Box::pin(async {
            Err(AdminError::Refused("this server does not order certificates".to_owned()))
        })
    }
    /// Resets the timestamps of the Raft logs to the current time, and returns the number of Raft
    /// groups that were ahead.
    fn rewind_time(&self) -> BoxFuture<'_, Result<u32, AdminError>> {
        Box::pin(async { Ok(0) })
    }
    /// Raises the feature level to the highest that all nodes support, and returns it.
    fn raise_feature_level(&self) -> BoxFuture<'_, Result<u32, AdminError>> {
        Box::pin(async { Err(AdminError::Refused("this server has no store".to_owned())) })
    }
    /// Erases deleted mail from the files of all nodes.
    fn erase_deleted(&self, _no_wait: bool) -> BoxFuture<'_, Result<ErasureReport, AdminError>> {
        Box::pin(async { Err(AdminError::Refused("this server has no data files".to_owned())) })
    }
    /// True if an account has cancelled the delayed submission that has this ID in the mail log.
    fn has_canceled<'a>(&'a self, _: AccountId, _log_id: &'a str) -> StoreFuture<'a, bool> {
        Box::pin(async { Ok(false) })
    }
    /// Requests a shutdown.
    fn stop(&self);
    /// Public HTTPS site of the cluster, if this node serves it.
    fn public_site(&self) -> Option<PublicSite>;
    /// Returns the interface to the cluster; `None` on a standalone server.
    fn cluster(&self) -> Option<Arc<dyn ClusterHost>>;
    /// Returns the addresses to which this node's configuration gives privileges.
    fn site_addresses(&self) -> NodeAddresses {
        let hostname = self.reporter().hostname;
        NodeAddresses {
            node: hostname.to_string(),
            hostname,
            masters: Vec::new(),
            local_mail_to: None,
            rewritten: Vec::new(),
            named: Vec::new(),
            rewrites: Vec::new(),
        }
    }
    /// True if this node offers SCRAM to clients.
    fn offers_scram(&self) -> bool {
        false
    }
    /// Returns the table `[quota]`.
    fn quota_config(&self) -> mailrook_config::QuotaConfig {
        mailrook_config::QuotaConfig::default()
    }
    /// Returns `login.default_domain`.
    fn login_domain(&self) -> Option<Domain> {
        None
    }
    /// True if a `[[rewrite]]` rule accepts recipients of this domain.
    fn rewrites_domain(&self, _domain: &Domain) -> bool {
        false
    }
    /// Returns the client table.
    fn smtp_clients(&self) -> Vec<mailrook_config::SmtpClientConfig> {
        Vec::new()
    }
    /// True if the mail of other hosts skips the filter, and so is not authenticated.
    fn has_trusted_hosts(&self) -> bool {
        false
    }
    /// True if an `[[outgoing.route]]` names exactly this domain.
    fn has_route_for(&self, _domain: &Domain) -> bool {
        false
    }
    /// Returns the recorder of trace events.
    fn tracer(&self) -> mailrook_trace::Tracer {
        mailrook_trace::Tracer::default()
    }
    /// Returns the sending limits that apply if none are set.
    fn configured_sending_limits(&self) -> mailrook_smtp_server::SendingLimits {
        mailrook_smtp_server::SendingLimits::default()
    }
    /// Returns the migration service; `None` once the store is closed.
    fn migrations(&self) -> Option<Arc<dyn MigrationHost>> {
        None
    }
    /// Returns the LDAP sync; `None` if this node has no `[ldap]`.
    fn account_sync(&self) -> Option<Arc<SyncService>> {
        None
    }
    /// Returns the reader of the backup repository; `None` if none is configured.
    fn folder_restore(&self) -> Option<Arc<dyn FolderRestoreHost>> {
        None
    }
    /// Returns the backup service; `None` once the store is closed.
    fn backups(&self) -> Option<Arc<dyn BackupHost>> {
        None
    }
    /// Returns the service of the cold tier; `None` once the store is closed.
    fn cold(&self) -> Option<Arc<dyn mailrook_admin_host::ColdHost>> {
        None
    }
}

/// Interface to the cluster.
pub trait ClusterHost: Send + Sync + 'static {
    /// Returns the cluster status. If the directory is unreachable, returns this node's local view
    /// within seconds.
    fn status(&self) -> BoxFuture<'_, Result<ClusterStatus, LocalClusterView>>;
    /// Compares the replicas of every shard.
    fn verify(&self) -> BoxFuture<'_, Result<Vec<ShardVerification>, StoreError>>;
    /// Creates a join token for one node, and returns it with its expiry time.
    fn token(&self, lifetime: Duration) -> BoxFuture<'_, Result<(Secret, Timestamp), AdminError>>;
    /// Removes a permanently lost node; with `force`, even if it is reachable.
    fn replace(
        &self,
        name: String,
        force: bool,
        keep_secret: bool,
    ) -> BoxFuture<'_, Result<(), AdminError>>;
    /// Names the primary, or ends that mode. Returns once the nodes have saved it.
    fn set_primary(&self, primary: Option<NodeId>) -> BoxFuture<'_, Result<(), StoreError>>;
    /// Starts a rotation of the cluster's CA.
    fn rotate_ca(&self) -> BoxFuture<'_, Result<(), AdminError>>;
}

/// Handler of all admin requests. Clones share the same state.
#[derive(Clone)]
pub struct RequestHandler {
    /// Accounts, domains and aliases.
    pub directory: Arc<dyn AccountDirectory>,
    /// Mailboxes and messages.
    pub mailstore: Arc<dyn Mailstore>,
    /// Cluster-wide tables that record mailbox shares.
    pub tables: Arc<dyn SharedTables>,
    /// The outbound queue.
    pub queue: Arc<dyn MailQueue>,
    /// Thread pool for password hashing.
    pub hashing: BlockingPool,
    /// Spam classifier.
    pub bayes: Arc<JunkClassifier>,
    /// Sieve scripts, vacation and forwarding.
    pub sieve: SieveStore,
    /// Display names of all accounts, for lists and searches.
    pub display_names: Arc<DisplayNameCache>,
    /// Serializes the read-modify-write of DKIM keys on this node. `replace_keys` detects a change
    /// by another node.
    pub dkim_lock: Arc<Mutex<()>>,
    /// Copies of the directory for the dry runs in progress.
    pub drafts: Arc<Drafts>,
    /// The server process.
    pub host: Arc<dyn ServerHost>,
}

pub(super) type AdminResult = Result<AdminReply, AdminError>;

pub(super) const DONE: AdminReply = AdminReply::Done { done: true };

impl RequestHandler {
    /// Handles one request.
    pub fn handle(&self, request: AdminRequest) -> BoxFuture<'_, AdminResult> {
        Box::pin(self.handle_unboxed(request))
    }

    async fn handle_unboxed(&self, request: AdminRequest) -> AdminResult {
        crate::request_checks::check_request(&request).map_err(AdminError::Invalid)?;
        Box::pin(self.check_legal_holds(&request)).await?;
        Box::pin(self.check_not_synced(&request)).await?;
        Box::pin(self.check_releases_no_mail(&request)).await?;
        Box::pin(self.keep_site_domain(&request)).await?;
        Box::pin(self.bind_names_before(&request)).await?;
        match request {
            AdminRequest::DomainAdd { domain, without_keys: true } => {
                self.change(MetaCommand::AddDomain(domain)).await
            }
            AdminRequest::DomainAdd { domain, .. } => self.add_domain(domain).await,
            AdminRequest::DomainList { after, limit } => self.domains(after, limit).await,
            AdminRequest::DomainRemove { domain } => {
                Box::pin(self.prepare_alias_removal(&domain, false)).await?;
                self.remove_domain(domain).await
            }
            AdminRequest::DomainCatchAll { domain, target } => {
                self.change(MetaCommand::SetCatchAll { domain, target }).await
            }
            AdminRequest::DelimiterShow => self.show_delimiters().await,
            AdminRequest::DelimiterSet { delimiters } => {
                Box::pin(self.set_delimiters(&delimiters)).await
            }
            AdminRequest::DomainDns { .. } => self.handle_dkim(request).await,
            AdminRequest::AliasAdd { address, targets } => {
                Box::pin(self.add_alias(address, targets)).await
            }
            AdminRequest::AliasRemove { address, targets } => {
                self.change(MetaCommand::RemoveAlias { address, targets }).await
            }
            AdminRequest::AliasList { domain, after, prefix, limit } => {
                let range = AddressRange { domain, after, prefix, limit };
                self.aliases(range).await
            }
            AdminRequest::Lifecycle(request) => {
                Box::pin(self.handle_lifecycle(Operator::SITE, request)).await
            }
            AdminRequest::Delegation(request) => {
                Box::pin(self.handle_delegation(Operator::SITE, request)).await
            }
            AdminRequest::AccountSync(request) => Box::pin(self.handle_account_sync(request)).await,
            AdminRequest::FolderRestore(request) => {
                Box::pin(self.handle_folder_restore(request)).await
            }
            AdminRequest::ApplyPlan { declarations } => {
                Box::pin(self.plan_apply(declarations)).await
            }
            AdminRequest::ApplyMark { domains, unfinished } => {
                Box::pin(self.mark_domains(&domains, unfinished)).await
            }
            AdminRequest::Rule(request) => Box::pin(self.handle_rule(request)).await,
            AdminRequest::MailboxList { address } => self.mailboxes(address).await,
            AdminRequest::RestoreDeleted { selection, dry_run, cursor } => {
                Box::pin(self.restore_deleted(selection, dry_run, cursor)).await
            }
            AdminRequest::MailboxWhere { address } => self.locate_account(address).await,
            AdminRequest::MailboxShare { owner, mailbox, with, rights } => {
                self.share(&owner, &mailbox, &with, &rights).await
            }
            AdminRequest::MailboxShares { owner, mailbox } => {
                let shares = self.shares(&owner, mailbox.as_deref()).await?;
                Ok(AdminReply::Shares { shares })
            }
            AdminRequest::MailboxSpecialUse { address, mailbox, special_use } => {
                self.set_special_use(&address, &mailbox, special_use.as_deref()).await
            }
            AdminRequest::Report(request) => Box::pin(self.handle_report(request)).await,
            AdminRequest::DkimRotation(request) => {
                Box::pin(self.handle_dkim_rotation(request)).await
            }
            AdminRequest::Sending(request) => {
                Box::pin(self.handle_sending(Operator::SITE, request)).await
            }
            AdminRequest::Status => Ok(AdminReply::Status(Box::new(self.host.status().await))),
            AdminRequest::Overview => {
                Ok(AdminReply::Overview { overview: Box::new(self.host.overview().await) })
            }
            AdminRequest::MetricHistory { range } => match self.host.metric_history(range).await {
                Some(metric_history) => Ok(AdminReply::MetricHistory { metric_history }),
                None => Err(AdminError::Unavailable("the server is stopping".to_owned())),
            },
            AdminRequest::DomainDnsCheck { domain } => Box::pin(self.check_dns(&domain)).await,
            AdminRequest::Health => Ok(AdminReply::Health { health: self.host.health() }),
            AdminRequest::Trace(request) => {
                Box::pin(self.handle_trace(Operator::SITE, request)).await
            }
            AdminRequest::Doctor { domain, try_out } => self.diagnose(domain, try_out).await,
            AdminRequest::CertificateRenew { name, new_key } => {
                let note = self.host.renew_certificates(name, new_key).await?;
                Ok(AdminReply::Noted { done: true, note })
            }
            AdminRequest::ClusterScrub => self.host.start_scrub().await.map(|()| DONE),
            AdminRequest::ClusterUpgrade => {
                Ok(AdminReply::Level { feature_level: self.host.raise_feature_level().await? })
            }
            AdminRequest::ClusterRewindTime => {
                let note = match self.host.rewind_time().await? {
                    0 => "No Raft log is ahead of the clock; nothing was changed.".to_owned(),
                    1 => "Rewound the time of 1 Raft log to the system clock.".to_owned(),
                    logs => format!("Rewound the time of {logs} Raft logs to the system clock."),
                };
                Ok(AdminReply::Noted { done: true, note })
            }
            AdminRequest::Reload => match self.host.reload() {
                Ok(reloaded) => Ok(AdminReply::Reloaded(reloaded)),
                Err(why) => Err(AdminError::Refused(why)),
            },
            AdminRequest::Restore { user, step } => self.take_restore_step(&user, step).await,
            AdminRequest::EraseDeleted { no_wait } => {
                // Mail that ends during the erasure is not erased by it.
                let kept = Box::pin(self.kept_mail_totals()).await;
                let erasure = ErasureReport { kept, ..self.host.erase_deleted(no_wait).await? };
                Ok(AdminReply::Erasure { erasure })
            }
            AdminRequest::ClearErrors => {
                self.host.clear_errors();
                Ok(DONE)
            }
            AdminRequest::Stop => {
                self.host.stop();
                Ok(DONE)
            }
            AdminRequest::Quota(request) => Box::pin(self.handle_quota(request)).await,
            AdminRequest::Administrator(request) => {
                Box::pin(self.handle_administrator(Operator::SITE, request)).await
            }
            AdminRequest::Hosting(request) => Box::pin(self.handle_hosting(request)).await,
            AdminRequest::Settings(request) => Box::pin(self.list_settings(request)).await,
            AdminRequest::Journal(request) => Box::pin(self.handle_journal(request)).await,
            AdminRequest::LegalHold(request) => Box::pin(self.handle_legal_hold(request)).await,
            AdminRequest::Namespace(request) => Box::pin(self.handle_namespace(request)).await,
            AdminRequest::Message(request) => {
                Box::pin(self.handle_message(Operator::SITE, request)).await
            }
            account @ (AdminRequest::AccountAdd { .. }
            | AdminRequest::AccountShow { .. }
            | AdminRequest::AccountQuota { .. }) => {
                let reply = self.handle_account(account).await?;
                self.with_effective_quota(reply).await
            }
            request => self.handle_by_section(request).await,
        }
    }

    /// Passes a request to the handler of its section.
    async fn handle_by_section(&self, request: AdminRequest) -> AdminResult {
        match request.operation().section {
            Section::Accounts | Section::Quotas => self.handle_account(request).await,
            Section::Backends => self.handle_backend(request).await,
            Section::Backups => self.handle_backup(request).await,
            Section::Cluster => self.handle_cluster(request).await,
            Section::Connections => self.handle_sessions(request).await,
            Section::Dkim => self.handle_dkim(request).await,
            Section::Migrations => self.handle_migration(request).await,
            Section::Moves => self.handle_move(request).await,
            Section::Passwords => self.handle_password(request).await,
            Section::Queue => self.handle_queue(request).await,
            Section::Sieve => self.handle_sieve(request).await,
            Section::Spam => self.handle_bayes(request).await,
            _ => Err(no_handler(&request)),
        }
    }

    async fn handle_account(&self, request: AdminRequest) -> AdminResult {
        match request {
            AdminRequest::AccountAdd { address, password, quota_bytes, quota_messages } => {
                let credential = match password {
                    Some(password) => {
                        let (hashing, password) = (&self.hashing, password.reveal());
                        let hashed =
                            hash_password(hashing, None, FIRST_PASSWORD, Vec::new(), password);
                        Some(hashed.await?)
                    }
                    None => None,
                };
                self.change(MetaCommand::AddAccount(NewAccount {
                    address,
                    credential,
                    quota_storage_bytes: quota_bytes,
                    quota_messages,
                }))
                .await
            }
            AdminRequest::AccountImport { accounts, dry_run } => {
                self.import_accounts(Operator::SITE, accounts, dry_run).await
            }
            AdminRequest::AccountFileRead { file, encoding, plaintext } => {
                super::account_file::read(file, encoding, plaintext).await
            }
            AdminRequest::AccountList { domain, after, prefix, limit } => {
                let range = AddressRange { domain, after, prefix, limit };
                self.accounts(range).await
            }
            AdminRequest::AccountSearch { .. } => {
                Box::pin(self.search_accounts(None, request)).await
            }
            AdminRequest::AccountName { address, name } => {
                Box::pin(self.set_display_name(&address, &name)).await
            }
            AdminRequest::AccountShow { address } => {
                let record = self.known_account(&address).await?;
                let usage = self.mailstore.quota(record.id).await?;
                let kept_bytes = Box::pin(self.kept_bytes(record.id)).await?;
                let usage = usage.map(|usage| AccountUsage {
                    bytes: usage.storage_bytes,
                    messages: usage.messages,
                    kept_bytes,
                });
                let sieve = match usage {
                    Some(_) => Some(self.describe_sieve(record.id).await?),
                    None => None,
                };
                Ok(AdminReply::Account {
                    account: Box::pin(self.describe_account(&record)).await?,
                    usage,
                    sieve: sieve.map(Box::new),
                })
            }
            AdminRequest::AccountRemove { address, alias_to } => {
                self.check_receives_no_journal(&address).await?;
                let known = self.directory.account_by_address(&address).await?;
                let command = if alias_to.is_empty() {
                    MetaCommand::RemoveAccount(address)
                } else {
                    MetaCommand::ReplaceAccount { address, targets: alias_to }
                };
                let removed = self.change(command).await?;
                if let Some(record) = known {
                    // Ignore errors: the account is already removed, and a leftover record takes
                    // only a few bytes.
                    let _ = self.forget_placed_by(record.id).await;
                    let _ = self.shared_subscriptions(record.id).remove().await;
                    let _ = mailrook_filter::remove_sender_history(&*self.tables, record.id).await;
                    if let Err(error) = Box::pin(self.bayes.forget(Some(record.id))).await {
                        tracing::warn!(%error, "cannot void a removed account's spam reports");
                    }
                    if let Err(error) = self.record_last_owner(&record).await {
                        tracing::warn!(%error, "cannot record the removal for a later restore");
                    }
                    if let Some(migrations) = self.host.migrations() {
                        // After an error, the migration's next pass erases it.
                        let _ = migrations.forget(record.id).await;
                    }
                }
                Ok(removed)
            }
            AdminRequest::AccountEnable { address, enabled } => {
                Box::pin(self.set_enabled(Operator::SITE, &address, enabled)).await
            }
            AdminRequest::AccountLockout { address, password } => {
                Box::pin(self.lock_out(Operator::SITE, &address, &password)).await
            }
            AdminRequest::AccountQuota { address, quota_bytes, quota_messages } => {
                let current = self.known_account(&address).await?;
                let (address, storage_bytes, messages) =
                    (current.address.clone(), quota_bytes, quota_messages);
                self.change(MetaCommand::ChangeQuota { address, storage_bytes, messages }).await
            }
            other => Err(no_handler(&other)),
        }
    }

    async fn handle_password(&self, request: AdminRequest) -> AdminResult {
        match request {
            AdminRequest::PasswordAdd { address, name, scopes, password } => {
                if scopes.contains(&PasswordScope::Browser) {
                    let text = "the scope \"browser\" cannot be set directly: it is assigned when a \
                         second factor is enabled";
                    return Err(AdminError::Invalid(text.to_owned()));
                }
                let record = self.known_account(&address).await?;
                if record.credentials.iter().any(|known| known.name == name) {
                    let text = format!(
                        "{address} already has a password named {name:?}; use `set` to replace it"
                    );
                    return Err(AdminError::Refused(text));
                }
                self.put_password(
                    &record,
                    &name,
                    scopes.into_iter().map(meta_scope).collect(),
                    &password,
                )
                .await
            }
            AdminRequest::PasswordSet { address, name, password } => {
                let record = self.known_account(&address).await?;
                let known = record.credentials.iter().find(|known| known.name == name);
                // `set` may create the first password if the account has none yet.
                let scopes = match known {
                    Some(known) => known.scopes.clone(),
                    None if name == FIRST_PASSWORD => Vec::new(),
                    None => return Err(MetaRefusal::NoSuchCredential(name).into()),
                };
                self.put_password(&record, &name, scopes, &password).await
            }
            AdminRequest::PasswordList { address } => {
                let record = self.known_account(&address).await?;
                let info = |credential: &Credential| PasswordInfo {
                    name: credential.name.clone(),
                    scopes: credential.scopes.iter().copied().map(scope).collect(),
                    created: credential.created.rfc3339(),
                };
                Ok(AdminReply::Passwords {
                    passwords: record.credentials.iter().map(info).collect(),
                })
            }
            AdminRequest::PasswordRemove { address, name } => {
                self.change(MetaCommand::RemoveCredential { address, name }).await
            }
            other => self.handle_app_password(other).await,
        }
    }

    async fn put_password(
        &self,
        record: &AccountRecord,
        name: &str,
        scopes: Vec<CredentialScope>,
        password: &Secret,
    ) -> AdminResult {
        let (hashing, password) = (&self.hashing, password.reveal());
        let credential = hash_password(hashing, Some(record), name, scopes, password).await?;
        self.change(MetaCommand::PutCredential { address: record.address.clone(), credential })
            .await
    }

    async fn mailboxes(&self, address: Address) -> AdminResult {
        let record = self.known_account(&address).await?;
        let list = self.mailstore.mailboxes(record.id).await?.unwrap_or_default();
        let info = |mailbox: &mailrook_store_api::shard::MailboxInfo| MailboxInfo {
            name: mailbox.name.to_string(),
            id: mailbox.status.id.to_string(),
            messages: mailbox.status.messages,
            unseen: mailbox.status.unseen,
            bytes: mailbox.status.size_bytes,
            special_use: mailbox.special_use.map(SpecialUse::attribute).map(str::to_owned),
            subscribed: list.subscriptions.contains(&mailbox.name),
        };
        Ok(AdminReply::Mailboxes {
            user: record.address,
            mailboxes: list.mailboxes.iter().map(info).collect(),
        })
    }

    async fn locate_account(&self, address: Address) -> AdminResult {
        let record = self.known_account(&address).await?;
        let shard = record.shard.0;
        let (leader, replicas) = self.replicas(shard).await;
        Ok(AdminReply::Where(AccountLocation { user: record.address, shard, leader, replicas }))
    }

    /// Returns the names of a shard's leader and of the nodes that hold its replicas.
    async fn replicas(&self, shard: u32) -> (Option<String>, Vec<String>) {
        let status = self.host.status().await;
        if let Some(cluster) = status.cluster {
            let group = cluster.groups.into_iter().find(|group| group.shard == shard);
            return group.map_or_else(Default::default, |group| {
                (group.leader, [group.voters, group.learners].concat())
            });
        }
        if let Some(own) = status.cluster_unreached {
            let copy = own.copies.into_iter().find(|copy| copy.shard == shard);
            return copy.map_or_else(Default::default, |copy| (copy.leader, copy.voters));
        }
        let alone = status.hostname.to_string();
        (Some(alone.clone()), vec![alone])
    }

    async fn domains(&self, after: Option<Domain>, limit: Option<u32>) -> AdminResult {
        let limit = page_size(limit, PAGE)?;
        let call = meta_query::domains(after, limit);
        let list = self.directory.read(call).await?;
        self.describe_domains(list).await
    }

    async fn aliases(&self, range: AddressRange) -> AdminResult {
        let info = |record: AliasRecord| AliasInfo {
            is_default: false,
            alias: record.address,
            targets: record.targets,
            senders: None,
        };
        let records = range.aliases(&*self.directory, PAGE).await?;
        let aliases = records.into_iter().map(info).collect();
        Ok(AdminReply::Aliases { aliases: self.with_alias_senders(aliases).await? })
    }

    async fn accounts(&self, range: AddressRange) -> AdminResult {
        let records = range.accounts(&*self.directory, PAGE).await?;
        let names = self.display_names.get(&*self.directory).await?;
        let info = |record: &AccountRecord| named_account_info(record, names.of(record.id));
        Ok(AdminReply::Accounts { accounts: records.iter().map(info).collect() })
    }

    pub(super) async fn known_account(
        &self,
        address: &Address,
    ) -> Result<Box<AccountRecord>, AdminError> {
        match self.directory.account_by_address(address).await? {
            Some(record) => Ok(record),
            None => Err(self.explain(MetaRefusal::NoSuchAccount(address.clone())).await),
        }
    }

    /// Converts a refusal to an API error. For an address in an alias domain, the error names the
    /// address in the primary domain.
    async fn explain(&self, refusal: MetaRefusal) -> AdminError {
        if let MetaRefusal::NoSuchAccount(typed) | MetaRefusal::NoSuchAlias(typed) = &refusal
            && let Ok(stored) = self.directory.canonical_address(typed).await
            && stored.domain != typed.domain
        {
            let (alias, domain) = (&typed.domain, &stored.domain);
            return AdminError::Refused(format!(
                "{refusal}: the addresses of {alias} are managed under {domain}, so use {stored}"
            ));
        }
        refusal.into()
    }

    /// Executes a command whose reply is the changed account, or carries nothing to report.
    pub(super) async fn change(&self, command: MetaCommand) -> AdminResult {
        Box::pin(self.guard_addresses(&command)).await?;
        self.execute(command).await
    }

    /// Like [`Self::change`], without the guard against the reuse of addresses.
    pub(super) async fn execute(&self, command: MetaCommand) -> AdminResult {
        let call = meta_command::edit(command);
        match self.directory.write(call).await? {
            Ok(None) => Ok(DONE),
            Ok(Some(record)) => {
                Ok(AdminReply::Account { account: account_info(&record), usage: None, sieve: None })
            }
            Err(refusal) => Err(self.explain(refusal).await),
        }
    }
}

/// Error for an operation that is declared but not handled.
pub(super) fn no_handler(request: &AdminRequest) -> AdminError {
    AdminError::Internal(format!("no handler for {}", request.operation_id()))
}

pub(super) fn account_info(record: &AccountRecord) -> AccountInfo {
    AccountInfo {
        user: record.address.clone(),
        name: None,
        aliases: Vec::new(),
        groups: Vec::new(),
        id: record.id.to_string(),
        shard: record.shard.0,
        enabled: record.enabled,
        disabled_by: None,
        domain_suspended: false,
        team: false,
        quota_bytes: finite(record.quota_storage_bytes),
        quota_messages: finite(record.quota_messages),
        effective_quota: None,
        passwords: record.credentials.len(),
        home: super::backends::home_info(&record.home),
        imported_password: super::account_import::foreign_password(record),
        ldap_id: record.ldap_id(),
        second_factor: (record.credentials.iter())
            .any(|password| password.scopes == [CredentialScope::Browser]),
        created: record.created.rfc3339(),
    }
}

pub(super) fn meta_scope(scope: PasswordScope) -> CredentialScope {
    match scope {
        PasswordScope::Imap => CredentialScope::Imap,
        PasswordScope::Pop3 => CredentialScope::Pop3,
        PasswordScope::Smtp => CredentialScope::Smtp,
        PasswordScope::Jmap => CredentialScope::Jmap,
        PasswordScope::Browser => CredentialScope::Browser,
    }
}

pub(super) fn scope(scope: CredentialScope) -> PasswordScope {
    match scope {
        CredentialScope::Imap => PasswordScope::Imap,
        CredentialScope::Pop3 => PasswordScope::Pop3,
        CredentialScope::Smtp => PasswordScope::Smtp,
        CredentialScope::Jmap => PasswordScope::Jmap,
        CredentialScope::Browser => PasswordScope::Browser,
    }
}

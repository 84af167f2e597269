//! Resolves recipients against the directory at RCPT.

use mailrook_directory::site_domain::SiteDomain;
use mailrook_sender::VerifiedResolution;
use mailrook_smtp_proto::{EnhancedCode, ForwardPath, OriginalRecipient, ReplyCode, SmtpReply};
use mailrook_store_api::{
    AccountDirectory,
    meta::{ExternalRecipient, LocalRecipient, RecipientResolution},
};
use mailrook_types::{AccountId, Address, Domain, LocalPart, Timestamp};

use super::{
    local_user::{self, AddressOrigin},
    machine_name, recovery, relay, rewrite, store_unreachable, subaddress, unfinished_domains,
};
use crate::{SmtpServerSettings, outgoing::OutgoingQueue};

/// Accounts and addresses that a recipient resolves to.
#[derive(Clone, Debug)]
pub(crate) struct RecipientRoute {
    /// Address as given by RCPT.
    pub(crate) address: Address,
    /// Local accounts that the address resolves to.
    pub(crate) targets: Vec<LocalRecipient>,
    /// Remote addresses. RCPT accepts no route without a destination, except for an SRS probe.
    pub(crate) remote: RemoteDelivery,
    /// Users at back ends, whose copies are queued.
    pub(crate) external: Vec<ExternalRecipient>,
    /// True if the recipient may not exist: only its back end knows, and it gave no answer.
    pub(crate) is_unverified: bool,
}

/// Delivery to remote recipients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum RemoteDelivery {
    /// No remote delivery, because all recipients are local.
    NoRemote,
    /// A user sends directly to a remote address.
    Relayed,
    /// A local address forwards to these remote addresses.
    Forwarded(Vec<Address>),
}

impl RecipientRoute {
    /// Number of accounts and addresses that get the message.
    pub(crate) fn delivery_count(&self) -> usize {
        let remote = match &self.remote {
            RemoteDelivery::NoRemote => 0,
            RemoteDelivery::Relayed => 1,
            RemoteDelivery::Forwarded(to) => to.len(),
        };
        self.targets.len() + self.external.len() + remote
    }

    /// True if all copies go to mailboxes in this cluster.
    pub(crate) fn is_local(&self) -> bool {
        self.remote == RemoteDelivery::NoRemote && self.external.is_empty()
    }

    /// Addresses that get the message, each with its account. Local `targets` come first.
    pub(crate) fn destinations(&self) -> impl Iterator<Item = (&Address, Option<AccountId>)> {
        let remote: &[Address] = match &self.remote {
            RemoteDelivery::NoRemote => &[],
            RemoteDelivery::Relayed => std::slice::from_ref(&self.address),
            RemoteDelivery::Forwarded(to) => to.as_slice(),
        };
        let here = (self.targets.iter()).map(|to| (&to.address, Some(to.account)));
        let external = self.external.iter().map(|to| (&to.address, to.account));
        let remote = remote.iter().map(|to| (to, None));
        here.chain(external).chain(remote)
    }

    /// Keeps only the destinations whose address `keep` accepts.
    pub(crate) fn retain(&mut self, keep: impl Fn(&Address) -> bool) {
        self.targets.retain(|to| keep(&to.address));
        self.external.retain(|to| keep(&to.address));
        let is_remote = match &mut self.remote {
            RemoteDelivery::NoRemote => false,
            RemoteDelivery::Relayed => keep(&self.address),
            RemoteDelivery::Forwarded(to) => {
                to.retain(keep);
                !to.is_empty()
            }
        };
        if !is_remote {
            self.remote = RemoteDelivery::NoRemote;
        }
    }
}

/// Parameters of a recipient lookup: the client's properties, and the services to query.
#[derive(Clone, Copy)]
pub(crate) struct RecipientLookup<'a> {
    pub(crate) directory: &'a dyn AccountDirectory,
    pub(crate) hostname: &'a Domain,
    pub(crate) outgoing: Option<&'a OutgoingQueue>,
    /// True if a user has logged in.
    pub(crate) authenticated: bool,
    /// True for one of the site's own clients (local, trusted or authenticated), which may omit the
    /// domain.
    pub(crate) is_site_client: bool,
    /// True for a local program, which needs no login and may address this machine's users.
    pub(crate) is_local_program: bool,
    /// Address that receives mail for users of this machine, instead of the postmaster.
    pub(crate) local_mail_to: Option<&'a Address>,
    /// True if the message has the null sender (`<>`), as DSNs do (RFC 5321 §4.5.5).
    pub(crate) is_report: bool,
}

/// Routes the forward-path of RCPT: rewrites it, drops this machine's name if the client `is_user` (with a login or a
/// relay permission), and resolves it.
pub(crate) async fn route_rcpt(
    lookup: RecipientLookup<'_>,
    settings: &SmtpServerSettings,
    is_user: bool,
    mut path: ForwardPath,
    original: &mut Option<OriginalRecipient>,
) -> Result<RecipientRoute, SmtpReply> {
    rewrite::rewrite_recipient(&settings.rewrite_rules, &mut path, original);
    if is_user {
        path = lookup.without_machine_name(settings, path).await?;
    }
    if let ForwardPath::Address(address) = &mut path
        && subaddress::may_have_empty_detail(address)
    {
        let removed = Box::pin(subaddress::remove_empty_detail(lookup.directory, address)).await;
        removed.map_err(|error| store_unreachable(&error))?;
    }
    resolve_recipient(lookup, path).await
}

/// Resolves a forward-path, or returns the failure reply.
pub(crate) async fn resolve_recipient(
    lookup: RecipientLookup<'_>,
    path: ForwardPath,
) -> Result<RecipientRoute, SmtpReply> {
    Box::pin(recovery::check(lookup.directory, &path)).await?;
    let (address, verified) = lookup.resolve_address(path).await?;
    let VerifiedResolution { resolution, is_unverified } = verified;
    // SRS addresses accept only bounces. Anyone who received forwarded mail knows such an address,
    // and could otherwise relay arbitrary mail to the original sender.
    let may_return = lookup.is_report && resolution != RecipientResolution::NotLocal;
    if let (Some(outgoing), true) = (lookup.outgoing, may_return)
        && let Some(sender) = srs_original_sender(outgoing, &address).await?
    {
        return Ok(RecipientRoute {
            address,
            targets: Vec::new(),
            remote: RemoteDelivery::Forwarded(vec![sender]),
            external: Vec::new(),
            is_unverified: false,
        });
    }
    let route = lookup.find_route(address, resolution).await?;
    Ok(RecipientRoute { is_unverified, ..route })
}

impl RecipientLookup<'_> {
    /// Reduces `root@localhost` to `root`, unless that domain is hosted here.
    async fn without_machine_name(
        &self,
        settings: &SmtpServerSettings,
        path: ForwardPath,
    ) -> Result<ForwardPath, SmtpReply> {
        // A program's mail for `deploy@HOSTNAME` would fail if relayed, and the bounce containing
        // the message would be dropped. System users are recognised at the hostname anyway.
        let is_user_at_host = |address: &Address| {
            self.is_local_program
                && address.domain == settings.hostname
                && !mailrook_sender::is_system_user(&address.local)
        };
        if let ForwardPath::Address(address) = &path
            && (machine_name::is_short_name(&address.domain, settings) || is_user_at_host(address))
        {
            let found = self.directory.resolve(address).await;
            if found.map_err(|error| store_unreachable(&error))? == RecipientResolution::NotLocal {
                return Ok(ForwardPath::Local(address.local.clone()));
            }
        }
        Ok(path)
    }

    /// Qualifies the address of a forward-path, and looks it up in the directory.
    async fn resolve_address(
        &self,
        path: ForwardPath,
    ) -> Result<(Address, VerifiedResolution), SmtpReply> {
        let (directory, hostname) = (self.directory, self.hostname);
        let is_bare = matches!(path, ForwardPath::Local(_));
        let mut address = match path {
            ForwardPath::Address(address) if !is_host_postmaster(&address, hostname) => address,
            // This server's DSNs come from that address, and people reply to them.
            ForwardPath::Address(_) | ForwardPath::Postmaster => {
                postmaster_address(directory, hostname).await?
            }
            ForwardPath::Local(local) if self.is_site_client => {
                qualify_local_part(directory, hostname, local).await?
            }
            ForwardPath::Local(_) => {
                return Err(missing_domain_reply(EnhancedCode::BAD_RECIPIENT_SYNTAX));
            }
        };
        let resolution = directory.resolve(&address).await;
        let resolution = resolution.map_err(|error| store_unreachable(&error))?;
        let mut verified = self.verify(resolution).await;
        let origin = AddressOrigin {
            is_by_program: is_bare && self.is_local_program,
            is_expected: is_bare || self.is_report,
        };
        if local_user::is_local_user(&address, hostname, &verified.resolution, origin) {
            address = postmaster_address(directory, hostname).await?;
            let reader = self.local_mail_to.unwrap_or(&address);
            let resolution = mailrook_sender::resolve_system_mail_reader(directory, reader)
                .await
                .map_err(|error| store_unreachable(&error))?;
            verified = self.verify(resolution).await;
        }
        Ok((address, verified))
    }

    /// Verifies that the recipient exists at its external back end, if it has one.
    async fn verify(&self, resolution: RecipientResolution) -> VerifiedResolution {
        let is_external = matches!(&resolution, RecipientResolution::Local { external, .. } if !external.is_empty());
        let backends = self.outgoing.and_then(|outgoing| outgoing.dependencies.backends.as_ref());
        match backends.filter(|_| is_external) {
            Some(backends) => Box::pin(backends.verify(resolution)).await,
            None => VerifiedResolution { resolution, is_unverified: false },
        }
    }

    /// Returns the destinations of an address, or the failure reply.
    async fn find_route(
        &self,
        address: Address,
        resolution: RecipientResolution,
    ) -> Result<RecipientRoute, SmtpReply> {
        let (targets, remote, external) = match resolution {
            RecipientResolution::Local { accounts, elsewhere, external } => {
                if self.outgoing.is_none() {
                    Box::pin(relay::check_postmasters(self.directory, &elsewhere)).await?;
                }
                if !(elsewhere.is_empty() && external.is_empty()) {
                    relay::check_forward(self.outgoing)?;
                }
                let remote = match elsewhere.is_empty() {
                    true => RemoteDelivery::NoRemote,
                    false => RemoteDelivery::Forwarded(elsewhere),
                };
                (accounts, remote, external)
            }
            RecipientResolution::NotLocal => {
                if !self.authenticated {
                    relay::check_domains(self.directory).await?;
                    unfinished_domains::check(self.directory, &address.domain).await?;
                    recovery::check_unknown(self.directory).await?;
                }
                relay::check_relay(self.outgoing, self.authenticated, &address.domain)?;
                (Vec::new(), RemoteDelivery::Relayed, Vec::new())
            }
            RecipientResolution::NoSuchUser => {
                unfinished_domains::check(self.directory, &address.domain).await?;
                recovery::check_unknown(self.directory).await?;
                return Err(SmtpReply::new(
                    ReplyCode::MailboxUnavailable550,
                    EnhancedCode::NO_SUCH_MAILBOX,
                    format!("no such user here: {address}"),
                ));
            }
            // Permanent: the result stays the same until an administrator fixes the alias
            // (RFC 5321 §4.2.1, RFC 3463 §3.3).
            RecipientResolution::TooManyTargets => {
                tracing::warn!(%address, "rejected a recipient: its alias expands to too many addresses");
                let text = "the address expands to too many recipients for one message";
                return Err(SmtpReply::new(
                    ReplyCode::MailboxUnavailable550,
                    EnhancedCode::MAILING_LIST_EXPANSION,
                    text,
                ));
            }
        };
        Ok(RecipientRoute { address, targets, remote, external, is_unverified: false })
    }
}

/// Original sender that an SRS address stands for, if it is one.
async fn srs_original_sender(
    outgoing: &OutgoingQueue,
    address: &Address,
) -> Result<Option<Address>, SmtpReply> {
    let sender = outgoing.srs_rewriter.original_sender(address, Timestamp::now()).await;
    sender.map_err(|error| store_unreachable(&error))
}

/// True for `postmaster` at this host's own name, which need not be a local domain.
fn is_host_postmaster(address: &Address, hostname: &Domain) -> bool {
    address.domain == *hostname && address.local.as_str().eq_ignore_ascii_case("postmaster")
}

async fn postmaster_address(
    directory: &dyn AccountDirectory,
    hostname: &Domain,
) -> Result<Address, SmtpReply> {
    let postmaster = LocalPart::parse("postmaster").map_err(|_| no_domain_configured_reply())?;
    qualify_local_part(directory, hostname, postmaster).await
}

/// Domain appended to unqualified names from local programs.
///
/// # Errors
/// Fails if the directory is unavailable, or has no domain yet.
pub async fn local_domain(
    directory: &dyn AccountDirectory,
    hostname: &Domain,
) -> Result<Domain, String> {
    let postmaster = postmaster_address(directory, hostname).await;
    let postmaster = postmaster.map_err(|reply| reply.to_string())?;
    Ok(postmaster.domain)
}

/// Qualifies a bare local part, as in `<postmaster>` (RFC 5321 §4.5.1), with the site domain.
pub(crate) async fn qualify_local_part(
    directory: &dyn AccountDirectory,
    hostname: &Domain,
    local: LocalPart,
) -> Result<Address, SmtpReply> {
    // Boxed, because few recipients need it.
    let site = Box::pin(SiteDomain::find(directory, hostname)).await;
    let site = site.map_err(|error| store_unreachable(&error))?;
    let domain = site.ok_or_else(no_domain_configured_reply)?.domain;
    Ok(Address { local, domain })
}

/// Reply to an unqualified address from an untrusted client.
pub(crate) fn missing_domain_reply(code: EnhancedCode) -> SmtpReply {
    SmtpReply::new(
        ReplyCode::MailboxNameNotAllowed553,
        code,
        "an address must have the form local-part@domain",
    )
}

fn no_domain_configured_reply() -> SmtpReply {
    SmtpReply::new(ReplyCode::LocalError451, EnhancedCode::SYSTEM, "no domain is configured yet")
}

#[cfg(test)]
mod tests {
    use mailrook_store_api::{
        StoreFuture,
        meta::{MetaAnswer, MetaCommand, MetaQuery, MetaReply},
    };

    use super::*;

    /// Directory in which every address leads to too many.
    struct Overgrown;

    impl AccountDirectory for Overgrown {
        fn command(&self, _command: MetaCommand) -> StoreFuture<'_, MetaReply> {
            Box::pin(async { Ok(MetaReply::Done) })
        }

        fn query(&self, query: MetaQuery) -> StoreFuture<'_, MetaAnswer> {
            Box::pin(async move {
                Ok(match query {
                    MetaQuery::Setting { .. } => MetaAnswer::Setting(None),
                    _ => MetaAnswer::Resolution(RecipientResolution::TooManyTargets),
                })
            })
        }
    }

    /// Directory without a domain, as if its disk were missing.
    struct Empty;

    impl AccountDirectory for Empty {
        fn command(&self, _command: MetaCommand) -> StoreFuture<'_, MetaReply> {
            Box::pin(async { Ok(MetaReply::Done) })
        }

        fn query(&self, query: MetaQuery) -> StoreFuture<'_, MetaAnswer> {
            Box::pin(async move {
                Ok(match query {
                    MetaQuery::Domains { .. } => MetaAnswer::Domains(Vec::new()),
                    _ => MetaAnswer::Resolution(RecipientResolution::NotLocal),
                })
            })
        }
    }

    #[tokio::test]
    async fn a_server_that_knows_nobody_refuses_nothing_for_good() {
        let path = ForwardPath::Address(Address::parse("u@example.test").unwrap());
        let hostname = Domain::parse("mx.example.test").unwrap();
        let lookup = RecipientLookup {
            directory: &Empty,
            hostname: &hostname,
            outgoing: None,
            authenticated: false,
            is_site_client: false,
            is_local_program: false,
            local_mail_to: None,
            is_report: false,
        };
        let refused = resolve_recipient(lookup, path).await.unwrap_err();
        assert_eq!(refused.code, ReplyCode::LocalError451);
    }

    #[tokio::test]
    async fn vacant_postmaster_is_deferred_without_a_queue() {
        let store = mailrook_store_memory::MemoryCluster::new();
        let hostname = Domain::parse("example.test").unwrap();
        store.command(MetaCommand::AddDomain(hostname.clone())).await.unwrap();
        let first = mailrook_store_api::meta::NewAccount {
            address: Address::parse("ann@example.test").unwrap(),
            credential: None,
            quota_storage_bytes: None,
            quota_messages: None,
        };
        let address = first.address.clone();
        store.command(MetaCommand::AddAccount(first)).await.unwrap();
        store.command(MetaCommand::RemoveAccount(address)).await.unwrap();
        let lookup = RecipientLookup {
            directory: &store,
            hostname: &hostname,
            outgoing: None,
            authenticated: false,
            is_site_client: false,
            is_local_program: false,
            local_mail_to: None,
            is_report: false,
        };
        let refused = resolve_recipient(lookup, ForwardPath::Postmaster).await.unwrap_err();
        assert_eq!(refused.code, ReplyCode::LocalError451);
    }

    #[tokio::test]
    async fn an_alias_with_too_many_behind_it_is_refused_for_good() {
        let path = ForwardPath::Address(Address::parse("all@example.test").unwrap());
        let hostname = Domain::parse("mx.example.test").unwrap();
        let lookup = RecipientLookup {
            directory: &Overgrown,
            hostname: &hostname,
            outgoing: None,
            authenticated: false,
            is_site_client: false,
            is_local_program: false,
            local_mail_to: None,
            is_report: false,
        };
        let refused = resolve_recipient(lookup, path).await.unwrap_err();
        assert_eq!(refused.code, ReplyCode::MailboxUnavailable550);
        assert_eq!(refused.enhanced, Some(EnhancedCode::MAILING_LIST_EXPANSION));
    }
}

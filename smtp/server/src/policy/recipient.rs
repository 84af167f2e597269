//! Resolution of recipients at RCPT, by the directory.

use mailrook_smtp_proto::{EnhancedCode, ForwardPath, ReplyCode, SmtpReply};
use mailrook_store_api::{
    AccountDirectory, StoreError,
    meta::{LocalRecipient, MetaAnswer, MetaQuery, RecipientResolution},
};
use mailrook_types::{Address, Domain, LocalPart, Timestamp};

use super::{
    local_user::{self, AddressOrigin},
    relay, store_unreachable,
};
use crate::outgoing::OutgoingQueue;

/// Destinations of a recipient.
#[derive(Clone, Debug)]
pub(crate) struct RecipientRoute {
    /// Address as given by RCPT.
    pub(crate) address: Address,
    /// Local accounts behind the address.
    pub(crate) targets: Vec<LocalRecipient>,
    /// Addresses on other systems. There is at least one account or one address.
    pub(crate) remote: RemoteDelivery,
}

/// Delivery to other systems.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum RemoteDelivery {
    /// None: all recipients are local.
    NoRemote,
    /// A user sends to an address on another system.
    Relayed,
    /// A local address forwards to these.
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
        self.targets.len() + remote
    }
}

/// Parameters of a lookup: the client, and the services that answer.
#[derive(Clone, Copy)]
pub(crate) struct RecipientLookup<'a> {
    pub(crate) directory: &'a dyn AccountDirectory,
    pub(crate) hostname: &'a Domain,
    pub(crate) outgoing: Option<&'a OutgoingQueue>,
    /// True if a user has logged in.
    pub(crate) authenticated: bool,
    /// True for a client of the site, which may omit the domain.
    pub(crate) is_site_client: bool,
    /// True for a program that needs no login, and knows the users of its machine.
    pub(crate) is_local_program: bool,
    /// Address that receives mail for users of this machine, instead of the postmaster.
    pub(crate) local_mail_to: Option<&'a Address>,
    /// True if the message has no sender (`<>`), like reports (RFC 5321 §4.5.5).
    pub(crate) is_report: bool,
}

/// Resolves a forward-path, or returns the reply that refuses it.
pub(crate) async fn resolve_recipient(
    lookup: RecipientLookup<'_>,
    path: ForwardPath,
) -> Result<RecipientRoute, SmtpReply> {
    let (address, resolution) = lookup.resolve_address(path).await?;
    // Only reports are sent back: whoever has received forwarded mail knows such an address, and could send anything to
    // the original sender through us.
    let may_return = lookup.is_report && resolution != RecipientResolution::NotLocal;
    if let (Some(outgoing), true) = (lookup.outgoing, may_return)
        && let Some(sender) = srs_original_sender(outgoing, &address).await?
    {
        relay::check_forward(Some(outgoing)).await?;
        return Ok(RecipientRoute {
            address,
            targets: Vec::new(),
            remote: RemoteDelivery::Forwarded(vec![sender]),
        });
    }
    lookup.find_route(address, resolution).await
}

impl RecipientLookup<'_> {
    /// Completes the address of a forward-path, and looks it up.
    async fn resolve_address(
        &self,
        path: ForwardPath,
    ) -> Result<(Address, RecipientResolution), SmtpReply> {
        let (directory, hostname) = (self.directory, self.hostname);
        let is_bare = matches!(path, ForwardPath::Local(_));
        let mut address = match path {
            ForwardPath::Address(address) if !is_host_postmaster(&address, hostname) => address,
            // Our reports come from that address, and people reply to them.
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
        let mut resolution = resolution.map_err(|error| store_unreachable(&error))?;
        let origin = AddressOrigin {
            is_by_program: is_bare && self.is_local_program,
            is_expected: is_bare || self.is_report,
        };
        if local_user::is_local_user(&address, hostname, &resolution, origin) {
            address = postmaster_address(directory, hostname).await?;
            let reader = self.local_mail_to.unwrap_or(&address);
            resolution = mailrook_sender::resolve_system_mail_reader(directory, reader)
                .await
                .map_err(|error| store_unreachable(&error))?;
        }
        Ok((address, resolution))
    }

    /// Destinations of an address, or the reply that refuses it.
    async fn find_route(
        &self,
        address: Address,
        resolution: RecipientResolution,
    ) -> Result<RecipientRoute, SmtpReply> {
        let (targets, remote) = match resolution {
            RecipientResolution::Local {
                accounts,
                elsewhere: remote,
            } if remote.is_empty() => (accounts, RemoteDelivery::NoRemote),
            RecipientResolution::Local {
                accounts,
                elsewhere: remote,
            } => {
                relay::check_forward(self.outgoing).await?;
                (accounts, RemoteDelivery::Forwarded(remote))
            }
            RecipientResolution::NotLocal => {
                if !self.authenticated {
                    relay::check_domains(self.directory).await?;
                }
                relay::check_relay(self.outgoing, self.authenticated, &address.domain).await?;
                (Vec::new(), RemoteDelivery::Relayed)
            }
            RecipientResolution::NoSuchUser => {
                return Err(SmtpReply::new(
                    ReplyCode::MailboxUnavailable550,
                    EnhancedCode::NO_SUCH_MAILBOX,
                    format!("no such user here: {address}"),
                ));
            }
            // Permanent: the result stays the same until somebody here repairs the alias (RFC 5321 §4.2.1, RFC 3463 §3.3).
            RecipientResolution::TooManyTargets => {
                tracing::warn!(%address, "refused a recipient: its alias expands to too many addresses");
                let text = "more recipients stand behind this address than one message can reach";
                return Err(SmtpReply::new(
                    ReplyCode::MailboxUnavailable550,
                    EnhancedCode::MAILING_LIST_EXPANSION,
                    text,
                ));
            }
        };
        Ok(RecipientRoute {
            address,
            targets,
            remote,
        })
    }
}

/// Original sender that an SRS address stands for, if it is one.
async fn srs_original_sender(
    outgoing: &OutgoingQueue,
    address: &Address,
) -> Result<Option<Address>, SmtpReply> {
    let sender = outgoing
        .srs_rewriter
        .original_sender(address, Timestamp::now())
        .await;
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

/// Domain that completes the names that local programs write without one.
///
/// # Errors
/// The directory does not answer now, or has no domain yet.
pub async fn local_domain(
    directory: &dyn AccountDirectory,
    hostname: &Domain,
) -> Result<Domain, String> {
    let postmaster = postmaster_address(directory, hostname).await;
    let postmaster = postmaster.map_err(|reply| reply.to_string())?;
    Ok(postmaster.domain)
}

/// Completes a local part without a domain, as in `<postmaster>` (RFC 5321 §4.5.1): with the first domain of this
/// host's name that is local, or else with the first local domain.
pub(crate) async fn qualify_local_part(
    directory: &dyn AccountDirectory,
    hostname: &Domain,
    local: LocalPart,
) -> Result<Address, SmtpReply> {
    let mut name = hostname.as_str();
    while let Ok(domain) = Domain::parse(name) {
        let address = Address {
            local: local.clone(),
            domain,
        };
        match directory.resolve(&address).await {
            Ok(RecipientResolution::NotLocal) => {}
            Ok(_) => return Ok(address),
            Err(error) => return Err(store_unreachable(&error)),
        }
        match name.split_once('.') {
            Some((_, parent)) => name = parent,
            None => break,
        }
    }
    let domain = first_domain(directory).await?;
    Ok(Address { local, domain })
}

async fn first_domain(directory: &dyn AccountDirectory) -> Result<Domain, SmtpReply> {
    let first = MetaQuery::Domains {
        after: None,
        limit: 1,
    };
    match directory.query(first).await {
        Ok(MetaAnswer::Domains(mut domains)) => {
            Ok(domains.pop().ok_or_else(no_domain_configured_reply)?.domain)
        }
        Ok(other) => Err(store_unreachable(&StoreError::Internal(format!(
            "asked for domains, got {other:?}"
        )))),
        Err(error) => Err(store_unreachable(&error)),
    }
}

/// Reply to a stranger's address without a domain.
pub(crate) fn missing_domain_reply(code: EnhancedCode) -> SmtpReply {
    SmtpReply::new(
        ReplyCode::MailboxNameNotAllowed553,
        code,
        "an address needs the form local-part@domain",
    )
}

fn no_domain_configured_reply() -> SmtpReply {
    SmtpReply::new(
        ReplyCode::LocalError451,
        EnhancedCode::SYSTEM,
        "no domain is set up here yet",
    )
}

#[cfg(test)]
mod tests {
    use mailrook_store_api::{
        StoreFuture,
        meta::{MetaCommand, MetaReply},
    };

    use super::*;

    /// Directory in which every address leads to too many.
    struct Overgrown;

    impl AccountDirectory for Overgrown {
        fn command(&self, _command: MetaCommand) -> StoreFuture<'_, MetaReply> {
            Box::pin(async { Ok(MetaReply::Done) })
        }

        fn query(&self, _query: MetaQuery) -> StoreFuture<'_, MetaAnswer> {
            Box::pin(async { Ok(MetaAnswer::Resolution(RecipientResolution::TooManyTargets)) })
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

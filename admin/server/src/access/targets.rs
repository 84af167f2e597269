//! Objects that each request names.
//!
//! The matches have no wildcard, so a new request does not compile until it is listed here.

use mailrook_admin_api::{
    AdminRequest as Request, DelegationRequest, DkimRotationRequest, LifecycleRequest,
    QuotaRequest, ReportRequest, RuleRequest, RuleScope, ScriptOwner, SendingRequest, ShareGrantee,
    TraceRequest,
};
use mailrook_types::{Address, Domain};

/// Something that a request names, and that the grant must cover.
pub(super) enum Target<'a> {
    /// The whole site, because the request names no domain.
    Site,
    Domain(&'a Domain),
    /// Account or alias that the request reads or changes.
    Subject(&'a Address),
    /// Like `Subject`, but for requests whose handler would follow an alias to an account in any
    /// domain.
    User(&'a Address),
    /// Account or group that gains or loses a right.
    Grantee(&'a Address),
    /// Recipient of forwarded mail, which may be remote.
    Destination(&'a Address),
    /// Comma-separated senders permitted to mail an alias, which may be remote.
    Senders(&'a str),
    /// New quota limits of an account, in bytes and in messages.
    Quota(&'a Address, [Option<u64>; 2]),
    /// A Sieve script that runs for every account of a domain, administrators included.
    SharedScript,
    Session(&'a str),
    Rules(&'a [String]),
}

/// Lists the targets of a request; `None` if only the site role may make it.
pub(super) fn of(request: &Request) -> Option<Vec<Target<'_>>> {
    Some(match request {
        // These are narrowed as they are handled.
        Request::DomainList { .. }
        | Request::QueueShow { .. }
        | Request::QueueFind { .. }
        | Request::QueueSummary { .. }
        | Request::QueueChange { .. } => Vec::new(),
        Request::AccountList { domain, .. } | Request::AliasList { domain, .. } => {
            domain.iter().map(Target::Domain).collect()
        }
        Request::DomainDns { domain }
        | Request::DomainDnsCheck { domain }
        | Request::DkimCreate { domain, .. }
        | Request::DkimList { domain }
        | Request::DkimActivate { domain, .. }
        | Request::DkimRetire { domain, .. }
        | Request::DkimRemove { domain, .. }
        | Request::DkimRotation(
            DkimRotationRequest::Start { domain, .. } | DkimRotationRequest::Off { domain },
        ) => vec![Target::Domain(domain)],
        Request::DomainCatchAll { domain, target } => with(
            Target::Domain(domain),
            target.iter().map(Target::Destination),
        ),
        Request::AccountAdd {
            address,
            quota_bytes,
            quota_messages,
            ..
        }
        | Request::AccountQuota {
            address,
            quota_bytes,
            quota_messages,
        } => vec![
            Target::Subject(address),
            Target::Quota(address, [*quota_bytes, *quota_messages]),
        ],
        Request::AccountShow { address }
        | Request::AccountRemove { address }
        | Request::AccountEnable { address, .. }
        | Request::AccountLockout { address, .. }
        | Request::PasswordAdd { address, .. }
        | Request::PasswordSet { address, .. }
        | Request::PasswordList { address }
        | Request::PasswordRemove { address, .. }
        | Request::AppPasswordAdd { address, .. }
        | Request::AppPasswordList { address }
        | Request::AppPasswordRemove { address, .. }
        | Request::SecondFactorOff { address }
        | Request::AliasRemove { address, .. }
        | Request::MailboxList { address }
        | Request::MailboxShares { owner: address, .. }
        | Request::MailboxSpecialUse { address, .. }
        | Request::SieveShow { address }
        | Request::SieveActivate { address, .. }
        | Request::VacationSet { address, .. }
        | Request::VacationOff { address } => vec![Target::Subject(address)],
        Request::AccountRename { from, to } => vec![Target::Subject(from), Target::Subject(to)],
        Request::AliasAdd { address, targets }
        | Request::ForwardSet {
            address, targets, ..
        } => with(
            Target::Subject(address),
            targets.iter().map(Target::Destination),
        ),
        Request::MailboxShare { owner, with, .. } => match with {
            ShareGrantee::User(user) => vec![Target::Subject(owner), Target::Grantee(user)],
            ShareGrantee::Anyone => vec![Target::Subject(owner)],
        },
        Request::SieveList { owner } | Request::SieveGet { owner, .. } => vec![of_owner(owner)],
        Request::SievePut { owner, .. } | Request::SieveRemove { owner, .. } => match owner {
            ScriptOwner::Account(address) => vec![Target::Subject(address)],
            ScriptOwner::Domain(_) | ScriptOwner::Site => vec![Target::SharedScript],
        },
        Request::SessionList { user, domain, .. } => (domain.iter().map(Target::Domain))
            .chain(user.iter().map(Target::User))
            .collect(),
        Request::SessionShow { id } => vec![Target::Session(id)],
        Request::SessionKill { id, user, .. } => (user.iter().map(Target::User))
            .chain(id.as_deref().map(Target::Session))
            .collect(),
        Request::QueueList { filter, .. } => filter.user.iter().map(Target::Subject).collect(),
        Request::Delegation(request) => of_delegation(request),
        Request::Lifecycle(request) => of_lifecycle(request)?,
        Request::Report(request) => of_report(request)?,
        Request::Quota(request) => of_quota(request)?,
        Request::Sending(request) => of_sending(request)?,
        Request::Rule(request) => of_rule(request),
        Request::Trace(TraceRequest::Logins { address }) => vec![Target::Subject(address)],
        Request::Trace(
            TraceRequest::Search { .. }
            | TraceRequest::Retention { .. }
            | TraceRequest::Audit { .. },
        ) => Vec::new(),
        Request::BackendList
        | Request::BackendShow { .. }
        | Request::BackupRun { .. }
        | Request::BayesStats { .. }
        | Request::Health
        | Request::Overview
        | Request::MetricHistory { .. }
        | Request::MailboxWhere { .. }
        | Request::MigrationList { .. }
        | Request::MoveList { .. }
        | Request::MovePins { .. }
        | Request::MoveShow { .. }
        | Request::NodeList
        | Request::Status => vec![Target::Site],
        Request::AccountHome { .. }
        | Request::AccountImport { .. }
        | Request::AccountSync(_)
        | Request::Administrator(_)
        | Request::BackendAdd { .. }
        | Request::BackendCheck { .. }
        | Request::BackendRemove { .. }
        | Request::BackendSet { .. }
        | Request::BackupCreate { .. }
        | Request::BackupPrune { .. }
        | Request::BayesForget { .. }
        | Request::BayesLearn { .. }
        | Request::BayesLearnMailbox { .. }
        | Request::BayesScore { .. }
        | Request::CertificateRenew { .. }
        | Request::ClearErrors
        | Request::ClusterRewindTime
        | Request::ClusterRotateCa
        | Request::ClusterScrub
        | Request::ClusterSet { .. }
        | Request::ClusterUpgrade
        | Request::ClusterVerify
        | Request::Doctor { .. }
        | Request::DomainAdd { .. }
        | Request::DomainBackend { .. }
        | Request::DomainRemove { .. }
        | Request::EraseDeleted { .. }
        | Request::FolderRestore(_)
        | Request::Journal(_)
        | Request::MailboxMove { .. }
        | Request::Message(_)
        | Request::MigrationChange { .. }
        | Request::MigrationRate { .. }
        | Request::MigrationStart { .. }
        | Request::MoveCancel { .. }
        | Request::MovePause { .. }
        | Request::MoveRate { .. }
        | Request::MoveUnpin { .. }
        | Request::NodeDrain { .. }
        | Request::NodeRemove { .. }
        | Request::NodeReplace { .. }
        | Request::NodeToken { .. }
        | Request::QueueRead { .. }
        | Request::Rebalance { .. }
        | Request::Reload
        | Request::Restore { .. }
        | Request::Stop => return None,
    })
}

fn of_delegation(request: &DelegationRequest) -> Vec<Target<'_>> {
    match request {
        DelegationRequest::SendAsAdd { grantee, address }
        | DelegationRequest::SendAsRemove { grantee, address } => {
            vec![Target::Subject(address), Target::Grantee(grantee)]
        }
        DelegationRequest::Share { owner, grantee, .. }
        | DelegationRequest::Unshare { owner, grantee } => {
            vec![Target::Subject(owner), Target::Grantee(grantee)]
        }
        DelegationRequest::SendAsList { address } | DelegationRequest::Shares { address } => {
            address.iter().map(Target::Subject).collect()
        }
        DelegationRequest::TeamAdd { address, members }
        | DelegationRequest::TeamRemove { address, members } => with(
            Target::Subject(address),
            members.iter().map(Target::Grantee),
        ),
    }
}

fn of_lifecycle(request: &LifecycleRequest) -> Option<Vec<Target<'_>>> {
    Some(match request {
        LifecycleRequest::AccountRename { from, to, .. } => {
            vec![Target::Subject(from), Target::Subject(to)]
        }
        LifecycleRequest::AccountOffboard(request) => {
            let destinations = request.forward_to.iter().map(Target::Destination);
            let successor = request.hand_over_to.iter().map(Target::Grantee);
            with(
                Target::Subject(&request.address),
                destinations.chain(successor),
            )
        }
        LifecycleRequest::AddressSettings { addresses, .. } => {
            addresses.iter().map(Target::Subject).collect()
        }
        LifecycleRequest::DomainSettings { .. } => vec![Target::Site],
        LifecycleRequest::DomainAliasAdd { .. }
        | LifecycleRequest::DomainAliasRemove { .. }
        | LifecycleRequest::DomainRenamePlan { .. }
        | LifecycleRequest::DomainRename { .. } => return None,
    })
}

fn of_report(request: &ReportRequest) -> Option<Vec<Target<'_>>> {
    Some(match request {
        ReportRequest::Dmarc { selection } | ReportRequest::Tls { selection } => vec![
            selection
                .domain
                .as_ref()
                .map_or(Target::Site, Target::Domain),
        ],
        ReportRequest::MailboxList => vec![Target::Site],
        ReportRequest::CatchUp { .. }
        | ReportRequest::Import { .. }
        | ReportRequest::MailboxAdd { .. }
        | ReportRequest::MailboxRemove { .. } => return None,
    })
}

fn of_quota(request: &QuotaRequest) -> Option<Vec<Target<'_>>> {
    Some(match request {
        QuotaRequest::DefaultList { domain } | QuotaRequest::Usage { domain, .. } => {
            domain.iter().map(Target::Domain).collect()
        }
        QuotaRequest::AutoexpungeList => Vec::new(),
        QuotaRequest::DefaultSet { .. }
        | QuotaRequest::Apply { .. }
        | QuotaRequest::AutoexpungeSet { .. } => return None,
    })
}

fn of_sending(request: &SendingRequest) -> Option<Vec<Target<'_>>> {
    Some(match request {
        SendingRequest::Limits { owner, .. } => vec![of_owner(owner)],
        SendingRequest::Hold { address, .. } | SendingRequest::HoldShow { address } => {
            vec![Target::Subject(address)]
        }
        SendingRequest::LimitList | SendingRequest::HoldList => Vec::new(),
        SendingRequest::RelayList => vec![Target::Site],
        SendingRequest::Release { .. }
        | SendingRequest::RelaySet { .. }
        | SendingRequest::RelayRemove { .. } => return None,
    })
}

fn of_rule(request: &RuleRequest) -> Vec<Target<'_>> {
    match request {
        RuleRequest::Add { rule } if rule.scope == RuleScope::default() => vec![Target::Site],
        RuleRequest::Add { rule } => of_rule_scope(&rule.scope),
        RuleRequest::List { scope, .. } => of_rule_scope(scope),
        RuleRequest::Remove { ids } => vec![Target::Rules(ids)],
        RuleRequest::Test { message } => with(
            Target::Subject(&message.recipient),
            message.login.iter().map(Target::Subject),
        ),
        RuleRequest::AliasSenders { alias, senders } => with(
            Target::Subject(alias),
            senders.iter().map(|entry| Target::Senders(entry)),
        ),
    }
}

fn of_rule_scope(scope: &RuleScope) -> Vec<Target<'_>> {
    let account = scope.account.iter().map(Target::Subject);
    scope
        .domain
        .iter()
        .map(Target::Domain)
        .chain(account)
        .collect()
}

fn of_owner(owner: &ScriptOwner) -> Target<'_> {
    match owner {
        ScriptOwner::Account(address) => Target::Subject(address),
        ScriptOwner::Domain(domain) => Target::Domain(domain),
        ScriptOwner::Site => Target::Site,
    }
}

fn with<'a>(first: Target<'a>, rest: impl Iterator<Item = Target<'a>>) -> Vec<Target<'a>> {
    std::iter::once(first).chain(rest).collect()
}

//! Describes changed mail for the audit log.
//!
//! Each local domain that owns some of the mail gets a description of its own part, which starts
//! with its name: `example.org: 3-1f4a.0 from <a@example.org> to b@remote.test`. The remaining mail
//! is described under `site`.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::try_join_all;
use mailrook_sender::with_timeout;
use mailrook_store_api::{AccountDirectory, StoreError};
use mailrook_types::Domain;

use super::{LOOKUPS_AT_ONCE, NamedJob};

/// Maximum number of domains that get an entry for one request. The others' mail is described under
/// `site`.
const DOMAINS_MAX: usize = 100;

/// Number of jobs that a description names; more would not fit in an entry.
const NAMED_MAX: usize = 4;

/// Describes the jobs, once for each local domain that owns some of them.
pub(super) async fn audit_details(
    directory: &dyn AccountDirectory,
    jobs: &[NamedJob],
) -> Vec<String> {
    let owners = BTreeSet::from_iter(jobs.iter().flat_map(NamedJob::owners));
    let local = with_timeout(local_domains(directory, Vec::from_iter(owners))).await;
    // Without the directory, the site's entry still names the mail.
    let local = local.unwrap_or_default();
    let mut groups: BTreeMap<&str, Vec<&NamedJob>> = BTreeMap::new();
    for job in jobs {
        let mut owners = job.owners();
        owners.retain(|domain| local.contains(*domain));
        let site = owners.is_empty().then_some("site");
        for owner in owners.into_iter().map(Domain::as_str).chain(site) {
            groups.entry(owner).or_default().push(job);
        }
    }
    let mut details = Vec::new();
    for (owner, jobs) in groups {
        let named = Vec::from_iter(jobs.iter().take(NAMED_MAX).copied().map(describe));
        let named = named.join("; ");
        details.push(match jobs.len() {
            ..=NAMED_MAX => format!("{owner}: {named}"),
            count => format!("{owner}: {count} jobs, such as {named}"),
        });
    }
    details
}

/// Returns the domain that a description in the subject of an audit entry is about, and the subject
/// without the IDs of the whole request.
pub(crate) fn split_audit_subject(subject: &str) -> Option<(Domain, String)> {
    let (request, detail) = subject.split_once(" (")?;
    let (action, _) = request.split_once(':')?;
    let (owner, _) = detail.split_once(':').filter(|(of, _)| *of != "site")?;
    Some((Domain::parse(owner).ok()?, format!("{action} ({detail}")))
}

async fn local_domains(
    directory: &dyn AccountDirectory,
    domains: Vec<&Domain>,
) -> Result<BTreeSet<Domain>, StoreError> {
    let mut local = Vec::new();
    for some in domains.chunks(LOOKUPS_AT_ONCE) {
        let mut reads = Vec::new();
        for domain in some {
            reads.push(directory.has_domain(domain));
        }
        for (domain, is_local) in some.iter().zip(try_join_all(reads).await?) {
            local.extend(is_local.then(|| Domain::clone(domain)));
        }
    }
    Ok(local.into_iter().take(DOMAINS_MAX).collect())
}

fn describe(job: &NamedJob) -> String {
    let sender = job.sender().map(ToString::to_string).unwrap_or_default();
    let to = match job.info.recipients.as_slice() {
        [] => job.info.destination.to_string(),
        [one] => one.address.to_string(),
        [first, more @ ..] => format!("{} +{}", first.address, more.len()),
    };
    format!("{} from <{sender}> to {to}", job.name)
}

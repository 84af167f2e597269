//! Detects addresses that are in too many groups for their rights to be known.
//!
//! The directory ignores the grants to a member's groups beyond the first thousand. By adding
//! aliases, a domain's administrator could hide a delegate's rights while taking over the account.

use std::collections::{HashMap, HashSet};

use mailrook_store_api::{DirectoryCalls, meta::meta_list};
use mailrook_types::{Address, Domain, RecipientDelimiters};

use super::ScopedHandler;
use crate::request_handler::AdminError;

/// Maximum number of memberships in the scope's aliases, nested ones included. It leaves half of
/// the directory's limit for the aliases of other domains.
const MEMBERSHIPS_MAX: usize = 500;

/// Group member: its lowercase local part without the subaddress, and its primary domain.
type Member = (String, Domain);

/// Groups that list each member directly.
pub(super) type Memberships = HashMap<Member, Vec<Member>>;

impl ScopedHandler<'_> {
    /// True if the address is in too many groups for its rights to be known. Always false for a
    /// site-wide scope, whose roles cannot add aliases.
    pub(super) async fn has_too_many_groups(&self, address: &Address) -> Result<bool, AdminError> {
        let delimiters = self.handler.directory.recipient_delimiters().await?;
        let read = || Box::pin(self.groups_by_member(delimiters));
        let groups = self.cache.memberships.get_or_try_init(read).await?;
        let start = self.member(address, delimiters);
        let (mut pending, mut seen, mut memberships) = (vec![&start], HashSet::new(), 0);
        while let Some(member) = pending.pop() {
            if let Some(found) = groups.get(member).filter(|_| seen.insert(member)) {
                memberships += found.len();
                pending.extend(found);
            }
        }
        Ok(memberships > MEMBERSHIPS_MAX)
    }

    async fn groups_by_member(
        &self,
        delimiters: RecipientDelimiters,
    ) -> Result<Memberships, AdminError> {
        let mut groups = Memberships::new();
        let domains = Vec::from_iter(self.scope.records().map(|of| of.domain.clone()));
        for domain in domains {
            let mut aliases = self.handler.directory.list(meta_list::aliases(Some(domain)));
            while let Some(page) = aliases.next_page().await? {
                for alias in &page {
                    for target in &alias.targets {
                        let of_target = groups.entry(self.member(target, delimiters)).or_default();
                        of_target.push(self.member(&alias.address, delimiters));
                    }
                }
            }
        }
        Ok(groups)
    }

    fn member(&self, address: &Address, delimiters: RecipientDelimiters) -> Member {
        let local = address.local.to_lowercase();
        let user =
            local.as_str().split(|c: char| delimiters.contains(c)).next().unwrap_or_default();
        (user.to_owned(), self.scope.primary_domain(&address.domain))
    }
}

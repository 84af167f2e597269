//! The principals that one user can list.

use std::sync::Arc;

use mailrook_directory::display_name::DisplayName;
use mailrook_jmap::{CallContext, Id, MethodError, MethodErrorType};
use mailrook_types::{AccountId, Domain};

use crate::{PrincipalMethods, listing::Listing, principal::Principal, read_error};

/// Principals that a user can list: the domain's, and the owners of accounts that the user can
/// access.
pub(crate) struct View {
    pub(crate) user: AccountId,
    pub(crate) domain: Domain,
    /// The user's principal with its current name, which the listing may lack.
    pub(crate) own: Principal,
    /// True if the user's name comes from LDAP.
    pub(crate) is_name_from_ldap: bool,
    /// Principals of the user's domain; empty if the site has disabled the lookup.
    listing: Arc<Listing>,
    /// Principals that are not in the listing. The display names of others are not shown.
    unlisted: Vec<Principal>,
    /// State string, which is the same on all nodes that have the same contents.
    pub(crate) state: String,
}

impl PrincipalMethods {
    /// Returns the view of the user, for a call to the account `id`.
    pub(crate) async fn view(&self, context: &CallContext, id: &Id) -> Result<View, MethodError> {
        let user = context.account(id)?;
        let own = self.directory.account_by_id(user).await;
        let own = own.map_err(read_error)?;
        let own = own.ok_or(MethodErrorType::AccountNotFound)?;
        let domain = own.address.domain.clone();
        let listing = match (self.is_lookup_enabled)() {
            true => self.listings.get(&domain).await.map_err(read_error)?,
            false => Arc::default(),
        };
        let name = DisplayName::read(&*self.directory, user).await;
        let name = name.map_err(read_error)?;
        let own = Principal::individual(user, &own.address);
        let mut view = View {
            user,
            domain,
            own: own.named(name.as_ref().map(|of| &of.name)),
            is_name_from_ldap: name.is_some_and(|of| of.is_from_ldap),
            listing,
            unlisted: Vec::new(),
            state: String::new(),
        };
        let mut hasher = blake3::Hasher::new_keyed(&view.listing.digest);
        hasher.update(view.own.name().as_bytes());
        // Disabled owners are included: a team mailbox is a disabled account.
        let sharing = context.shared_accounts.iter();
        let owners = sharing.map(|shared| Principal::individual(shared.account, &shared.address));
        for principal in [view.own.clone()].into_iter().chain(owners) {
            hasher.update(principal.id.as_str().as_bytes());
            view.include(principal);
        }
        // Changes with the account objects in the property `accounts`.
        hasher.update(context.session_state.as_bytes());
        view.state = hasher.finalize().to_hex()[..16].to_owned();
        Ok(view)
    }
}

impl View {
    /// Adds a principal, unless it is already there.
    pub(crate) fn include(&mut self, principal: Principal) {
        if self.find_in_parts(&principal.id).is_none() {
            self.unlisted.push(principal);
        }
    }

    pub(crate) fn find(&self, id: &Id) -> Option<&Principal> {
        match *id == self.own.id {
            true => Some(&self.own),
            false => self.find_in_parts(id),
        }
    }

    fn find_in_parts(&self, id: &Id) -> Option<&Principal> {
        let unlisted = || self.unlisted.iter().find(|principal| principal.id == *id);
        self.listing.find(id).or_else(unlisted)
    }

    /// Returns all principals as two slices: those in the domain's listing, and the rest.
    pub(crate) fn parts(&self) -> [&[Principal]; 2] {
        [&self.listing.principals, &self.unlisted]
    }
}

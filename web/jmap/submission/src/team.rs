//! The name and signature that the members of a team mailbox share.
//!
//! A team is a disabled account that the user may write to and send from. Its profile is an
//! annotation of that account, so it follows a rename, a move and a restore. It is separate from
//! the account's own identities, which a temporarily disabled user must find unchanged.

use std::time::Duration;

use futures::future::try_join_all;
use mailrook_directory::display_name::DisplayName;
use mailrook_jmap::{SetError, SetErrorType};
use mailrook_jmap_mail::store_set_error;
use mailrook_shared_state::policies;
use mailrook_sharing::delegation::DelegatedAccess;
use mailrook_store_api::{
    StoreError,
    meta::{LoginAccount, PolicyKind, PolicySelection, PolicySubject},
    shard::{CommandRefusal, SERVER_MAILBOX_ID},
};
use mailrook_types::{AccountId, Address, Rights};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use crate::SubmissionMethods;

/// Annotation with a [`TeamProfile`] as JSON.
const PROFILE_ANNOTATION: &str = "/private/vendor/mailrook/team-identity";

/// Time to wait for a team's shard, which covers a failover. Members must still be able to send
/// their own mail while it is down.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// Properties of an identity that a team shares.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct TeamProfile {
    /// `None` follows the team's display name.
    pub(crate) name: Option<String>,
    pub(crate) text_signature: String,
    pub(crate) html_signature: String,
}

/// Team mailbox of which the user is a member.
pub(crate) struct Team {
    account: AccountId,
    /// The team's address, also in alias domains.
    pub(crate) addresses: Vec<Address>,
    /// Display name of the team's account; empty if it has none.
    pub(crate) display_name: String,
    /// `None` until a member saves one.
    pub(crate) profile: Option<TeamProfile>,
    /// False if the profile could not be read, and so must not be overwritten.
    is_available: bool,
}

impl SubmissionMethods {
    /// Reads the teams of a user.
    pub(crate) async fn teams_of(&self, user: &LoginAccount) -> Result<Vec<Team>, StoreError> {
        if user.senders.len() == 1 {
            return Ok(Vec::new());
        }
        let member = PolicySubject::Account(user.record.id);
        let selection = PolicySelection::GrantedTo(PolicyKind::SEND_AS, member.clone());
        let grants = policies::records(&*self.directory, selection).await?;
        if grants.is_empty() {
            return Ok(Vec::new());
        }
        let mut shares = DelegatedAccess::of(&*self.directory, member).await?;
        let mut reads = Vec::new();
        for grant in grants {
            if let PolicySubject::Account(owner) = grant.key.owner
                && let Some(access) = shares.remove(&owner)
                && access.rights.contains(Rights::INSERT)
            {
                reads.push(self.read_team(owner));
            }
        }
        Ok(try_join_all(reads).await?.into_iter().flatten().collect())
    }

    /// Replaces a team's profile.
    pub(crate) async fn write_team(
        &self,
        team: &mut Team,
        profile: TeamProfile,
    ) -> Result<(), SetError> {
        if !team.is_available {
            let text = "the team mailbox cannot be reached now; try again later";
            return Err(SetError::new(SetErrorType::ServerUnavailable, text));
        }
        let value = serde_json::to_vec(&profile).unwrap_or_default();
        let written = self.annotate(team.account, PROFILE_ANNOTATION, value).await;
        written.map_err(store_set_error)?.map_err(|refusal| {
            let kind = match refusal {
                CommandRefusal::Limit(_) => SetErrorType::TooLarge,
                CommandRefusal::OverQuota => SetErrorType::OverQuota,
                _ => SetErrorType::Forbidden,
            };
            SetError::new(kind, refusal)
        })?;
        team.profile = Some(profile);
        Ok(())
    }

    async fn read_team(&self, account: AccountId) -> Result<Option<Team>, StoreError> {
        let record = self.directory.account_by_id(account).await?;
        let Some(record) = record.filter(|record| !record.enabled) else {
            return Ok(None);
        };
        let mut addresses = vec![record.address.clone()];
        let primary = self.directory.domain_record(&record.address.domain).await?;
        for domain in primary.map(|of| of.alias_domains).unwrap_or_default() {
            let local = record.address.local.clone();
            addresses.push(Address { local, domain });
        }
        let named = DisplayName::read(&*self.directory, account).await?;
        let reading = self.mailstore.annotations(account, Some(SERVER_MAILBOX_ID), true);
        let read = timeout(READ_TIMEOUT, reading).await.ok().and_then(Result::ok);
        let is_available = read.is_some();
        let annotations = read.flatten().unwrap_or_default();
        let stored = annotations.iter().find(|one| one.entry == PROFILE_ANNOTATION);
        Ok(Some(Team {
            account,
            addresses,
            display_name: named.map(|of| of.name.to_string()).unwrap_or_default(),
            profile: stored.and_then(|stored| serde_json::from_slice(&stored.value).ok()),
            is_available,
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_profile_keeps_its_format() {
        let stored = r#"{"name":null,"textSignature":"a","htmlSignature":"<b>a</b>"}"#;
        let profile: TeamProfile = serde_json::from_str(stored).unwrap();
        assert_eq!(serde_json::to_string(&profile).unwrap(), stored);
    }
}

//! Typed calls for the steps of a restore that have a result.

use mailrook_types::{Address, BlobHash, calls};

use crate::{
    AdminReply, AdminRequest, PolicyState, RestoreReply, RestoreStep, RestoredAccount,
    RestoredCard, RestoredPolicy, RestoredSetting,
};

calls! {
    AdminRequest => AdminReply;

    /// Lists a page of the bodies that are marked as removed.
    pub fn list_removed(user: Address, after: Option<BlobHash>) -> Vec<BlobHash> {
        AdminRequest::Restore { user, step: RestoreStep::ListRemoved { after } };
        AdminReply::Restored { restored: RestoreReply::Removed(bodies) } => bodies,
    }

    /// Returns the digests of the damaged bodies among these.
    pub fn find_damaged(user: Address, digests: Vec<BlobHash>) -> Vec<BlobHash> {
        AdminRequest::Restore { user, step: RestoreStep::FindDamaged { digests } };
        AdminReply::Restored { restored: RestoreReply::Damaged { digests } } => digests,
    }

    /// Returns the id of the account that was restored from `origin`, if any.
    pub fn find_restored(user: Address, origin: String) -> Option<String> {
        AdminRequest::Restore { user, step: RestoreStep::FindRestored { origin } };
        AdminReply::Restored { restored: RestoreReply::RestoredAs { id } } => id,
    }

    /// Compares a policy record with the stored one and, with `add`, restores it.
    pub fn policy(user: Address, policy: Box<RestoredPolicy>, add: bool) -> PolicyState {
        AdminRequest::Restore { user, step: RestoreStep::Policy { policy, add } };
        AdminReply::Restored { restored: RestoreReply::Policy(state) } => state,
    }

    /// Returns true if an object is marked as unfinished, after applying `set`.
    pub fn unfinished(user: Address, object: String, set: Option<bool>) -> bool {
        AdminRequest::Restore { user, step: RestoreStep::Unfinished { object, set } };
        AdminReply::Restored { restored: RestoreReply::Unfinished(is_marked) } => is_marked,
    }

    /// Restores a setting once. Later calls return [`PolicyState::Missing`], or compare a policy.
    pub fn setting(
        user: Address,
        objects: Vec<String>,
        item: String,
        setting: Box<RestoredSetting>,
    ) -> PolicyState {
        AdminRequest::Restore { user, step: RestoreStep::Setting { objects, item, setting } };
        AdminReply::Restored { restored: RestoreReply::Policy(state) } => state,
    }

    /// Returns the final recipients of mail for `address`.
    pub fn recipients(user: Address, address: Address) -> Vec<Address> {
        AdminRequest::Restore { user, step: RestoreStep::Recipients { address } };
        AdminReply::Restored { restored: RestoreReply::Recipients(recipients) } => recipients,
    }

    /// Moves the shares for a removed account to `user`, and describes them. Returns `None` unless
    /// `user` is known to be restored from the last owner of that ID.
    pub fn rebind_shares(user: Address, removed: u64) -> Option<Vec<String>> {
        AdminRequest::Restore { user, step: RestoreStep::RebindShares { removed } };
        AdminReply::Restored { restored: RestoreReply::Rebound { references, .. } } =>
            Some(references),
        AdminReply::Restored { restored: RestoreReply::Done } => None,
    }

    /// Rebinds the forwarding of a page of accounts. Returns descriptions, and the next cursor.
    pub fn rebind_forwarding(
        user: Address,
        accounts: Vec<RestoredAccount>,
        after: Option<Address>,
    ) -> (Vec<String>, Option<Address>) {
        AdminRequest::Restore { user, step: RestoreStep::RebindForwarding { accounts, after } };
        AdminReply::Restored { restored: RestoreReply::Rebound { references, next } } =>
            (references, next),
    }

    /// Compares contact cards with the stored ones and, with `add`, restores them. Returns the
    /// numbers of cards that are missing, changed and without space.
    pub fn cards(user: Address, cards: Vec<RestoredCard>, add: bool) -> (u64, u64, u64) {
        AdminRequest::Restore { user, step: RestoreStep::Cards { cards, add } };
        AdminReply::Restored { restored: RestoreReply::Cards { missing, changed, without_space } } =>
            (missing, changed, without_space),
    }

    /// Takes, renews or releases the lease of restores. Returns its holder afterwards.
    pub fn lease(user: Address, holder: String, release: bool) -> Option<String> {
        AdminRequest::Restore { user, step: RestoreStep::Lease { holder, release } };
        AdminReply::Restored { restored: RestoreReply::Lease { holder } } => holder,
    }

    /// Returns the abandoned histories, and true while their UIDs are not yet skipped.
    pub fn histories(user: Address) -> (String, bool) {
        AdminRequest::Restore { user, step: RestoreStep::Histories {} };
        AdminReply::Restored { restored: RestoreReply::Histories { histories, awaits_skip } } =>
            (histories, awaits_skip),
    }

    /// Deletes recipients of a queued message. Returns true if the queue had any of them.
    pub fn dequeue(user: Address, shard: u32, message: u64, received_ms: i64, recipients: Vec<Address>) -> bool {
        AdminRequest::Restore { user, step: RestoreStep::Dequeue { shard, message, received_ms, recipients } };
        AdminReply::Restored { restored: RestoreReply::Policy(state) } => state == PolicyState::Changed,
    }

    /// Reads a page of the accounts or grants.
    pub fn access(user: Address, query: String) -> String {
        AdminRequest::Restore { user, step: RestoreStep::Access { query } };
        AdminReply::Restored { restored: RestoreReply::Access { answer } } => answer,
    }
}

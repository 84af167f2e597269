//! Features and their levels, which determine what nodes of different versions may send and write.
//!
//! A feature is enabled once the cluster has reached its level. A cluster reaches a level only when
//! all of its nodes support it, and never goes back.

use thiserror::Error;

/// Highest feature level that this version supports. New features get this level.
pub const LEVEL_HIGHEST: u32 = 17;

/// Highest feature level that has been released. Levels up to this one never gain a feature, and
/// lose one only when nothing checks it any more. Peers that do not support it are refused.
pub const LEVEL_FROZEN: u32 = 16;

/// Lowest feature level at which this version serves. An older site raises itself to it at startup,
/// so only decoders, state machines, migrations and offline restores know the levels below it.
pub const LEVEL_FLOOR: u32 = LEVEL_FROZEN;

/// Release whose highest level is [`LEVEL_FROZEN`]: the oldest that can run beside this version.
pub const PREVIOUS_RELEASE: &str = "0.5.0";

macro_rules! features {
    ($($variant:ident = $level:literal, $description:literal;)*) => {
        /// Command, format or behaviour that may be used only from a feature level on. Features are
        /// ordered by level.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Feature {
            $(#[doc = concat!("Level ", $level, ": ", $description, ".")] $variant,)*
        }

        impl Feature {
            #[cfg(test)]
            const ALL: &[Feature] = &[$(Feature::$variant),*];

            /// Lowest level at which the feature is enabled.
            pub const fn level(self) -> u32 {
                match self {
                    $(Feature::$variant => $level,)*
                }
            }

            const fn description(self) -> &'static str {
                match self {
                    $(Feature::$variant => $description,)*
                }
            }
        }
    };
}

// The description is the subject of "... needs feature level N".
features! {
    Base = 1, "the mail store";
    LostNodes = 2, "replacing a lost node";
    CaRotation = 2, "rotating the cluster's CA";
    Recovery = 2, "recovering a group that has lost its quorum";
    SlotMoves = 3, "moving slots of the shared tables";
    ReplicaRemoval = 4, "deleting surplus replicas";
    AccountMoves = 5, "moving accounts";
    MaildropLocks = 6, "locking a POP3 maildrop across the cluster";
    StorelessNodes = 7, "a node without the store role";
    UnrecordedMoves = 7, "resolving an unrecorded account move";
    Queue = 8, "the outbound queue";

    QueueLogIds = 9, "looking up queued mail by its log ID";
    IrregularAddresses = 9, "queueing mail with non-standard addresses";
    TrashRoom = 9, "copying to the trash while over quota";
    WildcardNames = 9, "a mailbox name with '*' or '%'";

    Sharing = 10, "sharing mailboxes";
    Annotations = 10, "annotating mailboxes";
    AccountChanges = 10, "watching all mailboxes of an account";
    Replace = 10, "replacing a message in one step";
    Previews = 10, "storing message previews";
    EarlyBodyRemoval = 10, "freeing deleted mail early on a full disk";
    JointReports = 10, "sending one DSN for several delivery jobs";

    RestoredUids = 11, "restoring UIDs from a backup";
    ShortReads = 11, "filtering flags and mailbox names on the shard";

    Emails = 12, "access to mail by JMAP or by object ID";
    UndoSend = 12, "undo send";
    LateTransmissions = 12, "detecting a late duplicate of a message";
    AppPasswords = 12, "an app password or a second factor";

    Revocations = 13, "the revocation log";
    SingleSignOn = 13, "single sign-on";
    WebPush = 13, "a push subscription";
    ReadLeases = 13, "reading the directory under a lease";
    UndoCompletion = 13, "completing an interrupted undo send on the leader";
    TimeRewind = 13, "rewinding the Raft log's time";
    AddressExchange = 13, "asking peers for a node's address";
    PreferredZone = 13, "a preferred zone for leaders";
    AutoRebalance = 13, "automatic rebalancing";
    SpecialUse = 13, "changing the special use of a mailbox";
    Undelete = 13, "reporting undeleted messages to JMAP clients";
    KeywordReclaim = 13, "reclaiming unused keywords";
    KeywordSearch = 13, "searching for keywords on the shard";
    TableRanges = 13, "reading a key range of a shared table";
    Sieve = 13, "Sieve";
    Adoption = 13, "importing or migrating mail";
    Contacts = 13, "storing contacts";
    Backends = 13, "an external back end";
    ForeignPasswords = 13, "an imported or LDAP account";
    DomainAliases = 13, "aliasing or renaming a domain";
    Offboarding = 13, "offboarding with a forwarding, an auto-reply or a handover";
    Policies = 13, "storing rules and policies";
    Administrators = 13, "managing administrators and tokens";
    Delegation = 13, "delegation";
    Transactions = 13, "the LDAP sync";

    PolicyLog = 14, "the log of rule changes";
    ConditionalSettings = 14, "changing a setting conditionally";
    TableIndex = 14, "indexing the shared tables by key";
    CoveredQueries = 14, "reusing a read barrier";
    Custody = 14, "keeping undeliverable mail";
    BodyParts = 14, "storing bodies with zstd and shared attachments";
    UnicodeCasemap = 14, "the Sieve comparator i;unicode-casemap";
    DisplayNames = 14, "a display name";
    Disablement = 14, "recording who disabled an account";
    DomainLimits = 14, "a limit on a domain";
    DomainSuspension = 14, "suspending a domain";
    DomainRoleQuotas = 14, "a default quota from the domain role";
    EnforcedRules = 14, "an enforced rule";
    SubjectBindings = 14, "binding accounts to subjects";
    SitePostmaster = 14, "choosing the site's postmaster";
    Namespaces = 14, "configuring namespaces";
    NodeAddresses = 14, "publishing each node's postmaster and master addresses";
    TokenOwners = 14, "recording the owner of a token";
    PasswordRenewal = 14, "renewing a password";
    AccountAliases = 14, "looking up the aliases of an account";
    TeamIdentities = 14, "a sending identity of a team mailbox";
    ExtendedLdapSync = 14, "syncing names, contacts and permitted senders from LDAP";

    Rollbacks = 15, "resuming backups after a rollback";
    LostBodies = 15, "passing over damaged mail in a move or catch-up";
    ContentDigests = 15, "comparing replicas by their decoded mail";
    JobEdits = 15, "splitting or redirecting a queued job";
    RecipientDelimiters = 15, "changing the recipient delimiter";
    LmtpSockets = 15, "LMTP to a Unix socket";
    PostmasterAliases = 15, "routing the postmaster's mail by aliases alone";
    EmptyAliases = 15, "keeping an alias that has lost its last target";
    AccountReplacement = 15, "replacing an account with an alias";
    Readback = 15, "reading a mailbox in the call that changes it";
    DetailSummaries = 15, "listing header fields without reading bodies";
    FollowerQueries = 15, "confirming the leader's term with a query";
    BodyRanges = 15, "reading a range of a body from another node";
    JoinTokenRevocation = 15, "revoking join tokens in a CA rotation";
    WordLookups = 15, "searching the word index of another node";
    ScheduledMailbox = 15, "a mailbox for scheduled mail";

    AddressSettings = 16, "publishing every address in a node's configuration";
    QueuedJunk = 16, "keeping queued mail in Junk by an enforced rule";
    PasswordSetters = 16, "recording that a lesser role has set a password";
    SiteSettings = 16, "storing site settings in the cluster";
    PlacementByBytes = 16, "moving replicas away from full disks";
    AutoShards = 16, "adding shards automatically";
    DeliveryLookup = 16, "looking up a delivery by its key";
    QuotaChanges = 16, "changing one limit of a quota";
    QuotaAllowances = 16, "exempting removed mail from the quota";
    KeptMail = 16, "keeping deleted mail, and legal holds";
    Standby = 16, "a standby node";
    TrashHabits = 16, "following clients' habits with the trash";
    TableBatchReads = 16, "reading several table entries in one call";
    SharedTermChecks = 16, "confirming the terms of several shards in one request";
    NoOpChecks = 16, "answering a follower's write without a log entry";
    ColdTier = 16, "the cold tier";

    CommonDefaults = 17, "keeping deleted mail, rebalancing and adding shards by default";
}

impl Feature {
    /// Checks that the feature is enabled in a cluster at `level`.
    ///
    /// # Errors
    /// The level is too low.
    pub const fn require(self, level: u32) -> Result<(), FeatureDisabled> {
        match level >= self.level() {
            true => Ok(()),
            false => Err(FeatureDisabled(self)),
        }
    }
}

/// Refusal of a feature whose level the cluster has not reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error(
    "{} needs feature level {}: once every node runs a version that supports it, run \
     `mailrook cluster upgrade`",
    .0.description(),
    .0.level()
)]
pub struct FeatureDisabled(pub Feature);

#[cfg(test)]
mod tests {
    use super::*;

    /// Features of the released levels. Only a release adds to this list.
    const RELEASED: &str = "
        1: Base
        2: LostNodes CaRotation Recovery
        3: SlotMoves
        4: ReplicaRemoval
        5: AccountMoves
        6: MaildropLocks
        7: StorelessNodes UnrecordedMoves
        8: Queue
        9: QueueLogIds IrregularAddresses TrashRoom WildcardNames
        10: Sharing Annotations AccountChanges Replace Previews EarlyBodyRemoval JointReports
        11: RestoredUids ShortReads
        12: Emails UndoSend LateTransmissions AppPasswords
        13: Revocations SingleSignOn WebPush ReadLeases UndoCompletion TimeRewind AddressExchange
            PreferredZone AutoRebalance SpecialUse Undelete KeywordReclaim KeywordSearch
            TableRanges Sieve Adoption Contacts Backends ForeignPasswords DomainAliases
            Offboarding Policies Administrators Delegation Transactions
        14: PolicyLog ConditionalSettings TableIndex CoveredQueries Custody
            BodyParts UnicodeCasemap DisplayNames Disablement DomainLimits DomainSuspension
            DomainRoleQuotas EnforcedRules SubjectBindings SitePostmaster Namespaces NodeAddresses
            TokenOwners PasswordRenewal AccountAliases TeamIdentities ExtendedLdapSync
        15: Rollbacks LostBodies ContentDigests JobEdits RecipientDelimiters
            LmtpSockets PostmasterAliases EmptyAliases AccountReplacement Readback DetailSummaries
            FollowerQueries BodyRanges JoinTokenRevocation WordLookups ScheduledMailbox
        16: AddressSettings QueuedJunk PasswordSetters SiteSettings PlacementByBytes AutoShards
            DeliveryLookup QuotaChanges QuotaAllowances KeptMail Standby TrashHabits TableBatchReads
            SharedTermChecks NoOpChecks ColdTier
    ";

    #[test]
    fn frozen_levels_keep_their_features() {
        let mut declared = Vec::new();
        for level in 1..=LEVEL_FROZEN {
            declared.push(format!("{level}:"));
            let features = Feature::ALL.iter().filter(|of| of.level() == level);
            declared.extend(features.map(|feature| format!("{feature:?}")));
        }
        assert_eq!(
            declared,
            Vec::from_iter(RELEASED.split_whitespace()),
            "a new feature needs a level above {LEVEL_FROZEN}"
        );
    }

    #[test]
    fn features_are_ordered_by_level_and_supported() {
        assert!(Feature::ALL.is_sorted_by_key(|feature| feature.level()));
        for feature in Feature::ALL {
            assert_eq!(feature.require(LEVEL_HIGHEST), Ok(()));
        }
    }

    #[test]
    fn refusal_names_the_feature_its_level_and_the_command() {
        assert_eq!(Feature::Sieve.require(13), Ok(()));
        assert_eq!(
            Feature::Sieve.require(12).unwrap_err().to_string(),
            "Sieve needs feature level 13: once every node runs a version that supports it, run \
             `mailrook cluster upgrade`"
        );
    }
}

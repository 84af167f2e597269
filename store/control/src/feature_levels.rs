//! Feature levels of this program, which tell nodes of different versions what they may send and write.

use mailrook_meta::{FeatureLevels, LEVEL_REVOCATIONS};

/// Feature levels that this program supports, from the lowest cluster level to the highest.
///
/// | level | new in it |
/// |---|---|
/// | 1 | the first release |
/// | 2 | lost nodes are removed at once; the CA is rotated |
/// | 3 | slots of the cluster-wide tables move to added shards |
/// | 4 | replicas that a group no longer needs are removed, and not put into quarantine |
/// | 5 | accounts move between shards |
/// | 6 | POP3 maildrops are locked in the whole cluster |
/// | 7 | nodes without a store; accounts are found again whose moves a recovered directory has lost |
/// | 8 | outgoing mail is queued |
/// | 9 | queued mail is found by its log id; mailbox names may contain `*` and `%`; copies into the trash may exceed the quota; mail to remote addresses outside the RFCs' syntax is queued |
/// | 10 | mailboxes have access lists and annotations; message details have previews and refer to the message that is answered; bodies of removed mail go sooner on a full disk |
/// | 11 | messages from a backup keep their UIDs; searches for flags read no message, and a list of some mailboxes no others |
/// | 12 | emails and threads are found by their ids, as JMAP needs it; a message is recognised that a front end delivers after its client has sent it again and confirmed it; accounts have app passwords and a second factor |
/// | 13 | the directory keeps a revocation log, and is read under leases; the log time can be rewound; the special use of an existing mailbox can be changed; JMAP reports undeleted messages as created; nodes pass on addresses; unused keywords are reclaimed; leaders have a preferred zone; accounts are rebalanced automatically |
pub const FEATURE_LEVELS: FeatureLevels = FeatureLevels {
    lowest: 1,
    highest: LEVEL_REVOCATIONS,
};

/// Level from which a lost node can be removed while placement records still name it.
pub const LEVEL_LOST_NODES: u32 = 2;

/// Level from which the CA can be rotated.
pub const LEVEL_CA_ROTATION: u32 = 2;

/// Level from which slots of the cluster-wide tables move.
pub const LEVEL_SLOT_MOVES: u32 = 3;

/// Level from which nodes remove replicas on request.
pub(crate) const LEVEL_REPLICA_REMOVAL: u32 = 4;

/// Level from which nodes ask each other for the addresses of those that they cannot reach.
pub(crate) const LEVEL_ADDRESS_EXCHANGE: u32 = 13;

/// Level from which a program relays connections between other nodes. Its own level counts, not the cluster's.
pub const LEVEL_RELAYING: u32 = 13;

/// [`FEATURE_LEVELS`] of a program without support for levels above `max`, for tests of mixed clusters.
///
/// # Errors
/// The program does not support `max`.
pub fn feature_levels_up_to(max: u32) -> Result<FeatureLevels, String> {
    let FeatureLevels { lowest, highest } = FEATURE_LEVELS;
    if (lowest..=highest).contains(&max) {
        Ok(FeatureLevels {
            lowest,
            highest: max,
        })
    } else {
        Err(format!(
            "this program knows the feature levels {lowest} to {highest}, and not {max}"
        ))
    }
}

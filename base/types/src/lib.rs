//! Core mail types: addresses, ids, UID sets, flags, MODSEQ and operation ids.
//!
//! Values here are valid by construction: an [`Address`] need not be checked again.
//!
//! *Architecture Invariant:* this crate contains only basic types. It has no protocol grammar other
//! than addresses, no storage, no clock other than [`Timestamp::now`], and no async runtime.

mod address;
mod address_pattern;
mod batch_size;
mod call;
mod date;
mod delimiters;
pub mod dot_levels;
pub mod feature;
mod flags;
mod ids;
mod jwt_algorithm;
mod label;
pub mod link_errors;
mod mailbox_name;
mod message;
pub mod message_memory;
mod node_name;
mod operation_id;
mod percent;
mod process_local;
mod queue;
mod replica;
mod rights;
mod role;
mod stall;
mod time;
mod uid;
mod uid_set;
mod usual_names;

pub use address::{Address, AddressError, Domain, LocalPart, RESTORE_STAGING_PREFIX, ReversePath};
pub use address_pattern::{AddressPattern, RewriteTarget};
pub use batch_size::{BatchSize, SIMULATED_BATCH_SIZE};
pub use call::{Call, ReplyDecoder, UnexpectedReply};
pub use date::Date;
pub use delimiters::RecipientDelimiters;
pub use feature::{Feature, FeatureDisabled};
pub use flags::{FlagUpdate, Flags, Keyword, KeywordError, SystemFlags};
pub use ids::{
    AccountId, BlobHash, MailboxId, MessageId, NodeId, SHARDS_MAX, ShardId, ThreadId, UploadId,
};
pub use jwt_algorithm::JwtAlgorithm;
pub use label::TrainingLabel;
pub use mailbox_name::{MailboxName, MailboxNameError, SpecialUse};
pub use message::{
    BodyPart, Envelope, HeaderAddress, MultipartBody, PartContent, PartFields, TextPart,
};
pub use node_name::refers_to_node;
pub use operation_id::{OperationId, StoreClientId};
pub use percent::{percent_decode, percent_encode};
pub use process_local::{ProcessLocal, enter_simulated_process};
pub use queue::{DeliveryJobId, QueuedMessageId};
pub use replica::{ReplicaCapabilities, ReplicaData};
pub use rights::{Rights, RightsUpdate, UnknownRight};
pub use role::NodeRole;
pub use stall::{StalledCall, StalledCallCause};
pub use time::{Timestamp, millis};
pub use uid::{ModSeq, Uid, UidValidity};
pub use uid_set::UidSet;

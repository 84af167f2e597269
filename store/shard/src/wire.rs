//! Encoding of commands, replies, queries and answers ([`mailrook_kv::wire_format`]).

use mailrook_kv::wire_format;

use crate::{
    AccountSieve, AppendBatch, CardId, MovedKeyValues, ShardAnswer, ShardCommand, ShardQuery,
    ShardReply,
};

wire_format!(ShardCommand, "command");
wire_format!(AppendBatch, "batch of messages to append");
wire_format!(MovedKeyValues, "batch of key-value pairs");
wire_format!(ShardReply, "reply");
wire_format!(ShardQuery, "query");
wire_format!(ShardAnswer, "answer");

// The state machine stores these two as they are.
wire_format!(AccountSieve, "record of Sieve settings");
wire_format!(CardId, "card ID");

impl ShardCommand {
    /// True for an encoded [`ShardCommand::Queue`]. Reads only the version and the variant.
    pub fn is_encoded_queue_command(bytes: &[u8]) -> bool {
        const QUEUE_VARIANT: u8 = 10;
        matches!(bytes, [0, QUEUE_VARIANT, ..])
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn reads_what_it_wrote() {
        let command = ShardCommand::Confirm(Vec::new());
        assert_eq!(ShardCommand::decode(&command.encode()), Ok(command));
        assert_eq!(ShardReply::decode(&ShardReply::Done.encode()), Ok(ShardReply::Done));
    }

    #[test]
    fn queue_command_is_recognised_without_decoding() {
        let queue = ShardCommand::Queue(crate::QueueCommand::Release(Vec::new()));
        assert!(ShardCommand::is_encoded_queue_command(&queue.encode()));
        let tick = ShardCommand::Tick.encode();
        assert!(!ShardCommand::is_encoded_queue_command(&tick));
    }

    #[test]
    fn refuses_a_version_of_the_future() {
        let mut bytes = ShardCommand::Tick.encode();
        bytes[0] = 1;
        assert!(ShardCommand::decode(&bytes).is_err());
    }

    proptest! {
        #[test]
        fn never_panics_on_garbage(mut bytes in prop::collection::vec(any::<u8>(), 0..300), tag in 0u8..8) {
            if bytes.len() > 1 {
                bytes[0] = 0;
                bytes[1] = tag;
            }
            let _ = (ShardCommand::decode(&bytes), ShardReply::decode(&bytes));
            let _ = (ShardQuery::decode(&bytes), ShardAnswer::decode(&bytes));
        }
    }
}

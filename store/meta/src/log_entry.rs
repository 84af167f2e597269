//! Encoding of commands, replies, queries and answers ([`mailrook_kv::wire_format`]).

use mailrook_kv::{RecordError, decode, encode, wire_format};
use serde::{Deserialize, Serialize};

use mailrook_types::OperationId;

use crate::{IdempotentMetaCommand, MetaAnswer, MetaCommand, MetaQuery, MetaReply};

wire_format!(MetaCommand, "command");
wire_format!(MetaReply, "reply");
wire_format!(MetaQuery, "query");
wire_format!(MetaAnswer, "answer");

/// Entry of the log. The first variant encodes a command as [`MetaCommand::encode`] does.
#[derive(Serialize, Deserialize)]
enum LogEntry<T> {
    Alone(T),
    Once(OperationId, T),
}

impl IdempotentMetaCommand {
    /// Encodes the command with its operation id for the log.
    pub fn encode(&self) -> Vec<u8> {
        encode(&LogEntry::Once(self.op, &self.command))
    }
}

/// Decodes an entry of the log: a command, and its operation id if there is one.
pub(crate) fn decode_log_entry(
    bytes: &[u8],
) -> Result<(Option<OperationId>, MetaCommand), RecordError> {
    Ok(match decode(bytes)? {
        LogEntry::Alone(command) => (None, command),
        LogEntry::Once(op, command) => (Some(op), command),
    })
}

/// Command in an entry of the log, whether or not it has an operation id.
///
/// # Errors
/// The entry is damaged, or of a newer version.
pub fn decode_log_command(bytes: &[u8]) -> Result<MetaCommand, RecordError> {
    decode_log_entry(bytes).map(|(_, command)| command)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn decodes_what_it_encodes() {
        let command = MetaCommand::GrantClient { nonce: [7; 16] };
        assert_eq!(MetaCommand::decode(&command.encode()), Ok(command));
        assert_eq!(MetaReply::decode(&MetaReply::Done.encode()), Ok(MetaReply::Done));
    }

    #[test]
    fn an_entry_is_a_command_or_an_operation() {
        let command = MetaCommand::GrantClient { nonce: [7; 16] };
        assert_eq!(decode_log_entry(&command.encode()), Ok((None, command.clone())));
        let op = OperationId {
            client: mailrook_types::StoreClientId(1),
            sequence: 2,
            number: 3,
            lowest_unanswered: 3,
        };
        let operation = IdempotentMetaCommand { op, command: command.clone() };
        assert_eq!(decode_log_entry(&operation.encode()), Ok((Some(op), command)));
    }

    #[test]
    fn refuses_a_version_of_the_future() {
        let mut bytes = MetaCommand::GrantClient { nonce: [7; 16] }.encode();
        bytes[0] = 1;
        assert!(MetaCommand::decode(&bytes).is_err());
    }

    proptest! {
        #[test]
        fn never_panics_on_garbage(mut bytes in prop::collection::vec(any::<u8>(), 0..300), tag in 0u8..32) {
            if bytes.len() > 1 {
                bytes[0] = 0;
                bytes[1] = tag;
            }
            let _ = (MetaCommand::decode(&bytes), MetaReply::decode(&bytes), decode_log_entry(&bytes));
            let _ = (MetaQuery::decode(&bytes), MetaAnswer::decode(&bytes));
        }
    }
}

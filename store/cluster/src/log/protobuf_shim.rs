//! Log entries as protobuf messages, which raft-engine requires.

use std::{any::Any, io::Read};

use bytes::Bytes;
use protobuf::{
    Clear, CodedInputStream, CodedOutputStream, Message, ProtobufResult, UnknownFields,
    reflect::MessageDescriptor,
};
use raft_engine::MessageExt;

use super::{EncodedRaftEntry, HEAD_BYTES, codec::entry_index};

impl Default for EncodedRaftEntry {
    fn default() -> EncodedRaftEntry {
        EncodedRaftEntry { index: 0, head: [0; HEAD_BYTES], body: Bytes::new() }
    }
}

impl Clear for EncodedRaftEntry {
    fn clear(&mut self) {
        *self = EncodedRaftEntry::default();
    }
}

/// Implements only what raft-engine calls: size, writing, and merging into a default value.
impl Message for EncodedRaftEntry {
    fn is_initialized(&self) -> bool {
        true
    }

    fn merge_from(&mut self, input: &mut CodedInputStream<'_>) -> ProtobufResult<()> {
        let mut bytes = Vec::new();
        input.read_to_end(&mut bytes)?;
        let bytes = Bytes::from(bytes);
        let Some((head, body)) = bytes.split_first_chunk::<HEAD_BYTES>() else {
            return Err(protobuf::ProtobufError::WireError(
                protobuf::error::WireError::UnexpectedEof,
            ));
        };
        self.head = *head;
        self.index = entry_index(head);
        self.body = bytes.slice_ref(body);
        Ok(())
    }

    fn write_to_with_cached_sizes(&self, output: &mut CodedOutputStream<'_>) -> ProtobufResult<()> {
        output.write_raw_bytes(&self.head)?;
        output.write_raw_bytes(&self.body)
    }

    fn compute_size(&self) -> u32 {
        // At most `COMMAND_BYTES_MAX`, far below 4 GiB.
        u32::try_from(self.len_bytes()).unwrap_or(u32::MAX)
    }

    fn get_cached_size(&self) -> u32 {
        self.compute_size()
    }

    fn get_unknown_fields(&self) -> &UnknownFields {
        unreachable!("raft-engine never accesses unknown fields")
    }

    fn mut_unknown_fields(&mut self) -> &mut UnknownFields {
        unreachable!("raft-engine never accesses unknown fields")
    }

    fn as_any(&self) -> &dyn Any {
        self
    }

    fn descriptor(&self) -> &'static MessageDescriptor {
        unreachable!("raft-engine never uses reflection")
    }

    fn new() -> EncodedRaftEntry {
        EncodedRaftEntry::default()
    }

    fn default_instance() -> &'static EncodedRaftEntry {
        unreachable!("raft-engine never requests a default instance")
    }
}

/// Lets raft-engine read an entry's index.
#[derive(Clone)]
pub(super) struct RaftEntryIndexer;

impl MessageExt for RaftEntryIndexer {
    type Entry = EncodedRaftEntry;

    fn index(entry: &EncodedRaftEntry) -> u64 {
        entry.index
    }
}

//! State machine that stores its commands, and can be made to fail.

use std::{path::Path, sync::Arc, time::Duration};

use bytes::Bytes;
use mailrook_kv::{
    ApplyError, ApplyResult, BodyKeyDecoder, KeySpace, KvError, ReadView, StateMachine, StateView,
    WorkEstimate,
};

use super::StateMachineFactory;
use crate::ConsensusGroup;

/// Toy state machine. A command is an 8-byte key and a value. The key [`PANIC`] panics, [`FAIL`] fails,
/// [`TIME`] stores the log's time, and [`READ_FIRST`] reads the value of the key that is its value.
pub(super) struct Toy;

pub(super) const PANIC: u64 = u64::MAX;
pub(super) const FAIL: u64 = u64::MAX - 1;
pub(super) const TIME: u64 = u64::MAX - 2;
pub(super) const READ_FIRST: u64 = u64::MAX - 3;
/// Key of a command that deletes the key that is its value.
pub(super) const DELETE: u64 = u64::MAX - 10;
/// Key of a large command of account 1. It keeps reading while the path in its value exists.
pub(super) const LARGE: u64 = u64::MAX - 20;

const COUNT: &[u8] = b"count";

impl StateMachine for Toy {
    fn apply(
        &self,
        view: &mut StateView<'_>,
        time_ms: i64,
        command: &[u8],
    ) -> Result<ApplyResult, ApplyError> {
        let (key, value) = command.split_first_chunk::<8>().expect("tests send a key");
        let number = u64::from_be_bytes(*key);
        let mut value = value.to_vec();
        match number {
            PANIC => panic!("as asked"),
            FAIL => return Err(KvError::Engine("as asked".into()).into()),
            READ_FIRST => drop(view.get(KeySpace::Body, &value)?),
            DELETE => {
                view.delete(KeySpace::Index, value.clone());
                view.delete(KeySpace::Body, std::mem::take(&mut value));
            }
            LARGE => read_while_exists(view, Path::new(str::from_utf8(&value).unwrap()))?,
            TIME => value = time_ms.to_be_bytes().to_vec(),
            _ => {}
        }
        let count = count(view)? + 1;
        view.put(KeySpace::Index, COUNT.to_vec(), count.to_be_bytes().to_vec());
        view.put(KeySpace::Index, key.to_vec(), crc32fast::hash(&value).to_be_bytes().to_vec());
        view.put(KeySpace::Body, key.to_vec(), value);
        Ok(ApplyResult {
            reply: count.to_be_bytes().to_vec(),
            change_notifications: vec![(number, count)],
            space_changes: Vec::new(),
        })
    }

    /// A key without a value is a removal.
    fn frees_space(&self, command: &[u8]) -> bool {
        command.len() == size_of::<u64>()
    }

    fn estimate_work(&self, _view: &dyn ReadView, command: &[u8]) -> WorkEstimate {
        match command.starts_with(&LARGE.to_be_bytes()) {
            true => WorkEstimate { account: Some(1), kind: "COPY", items: 10_000 },
            false => WorkEstimate::default(),
        }
    }

    fn body_key_decoder(&self) -> Option<BodyKeyDecoder> {
        Some(|key, _| Ok(Vec::from_iter((key != COUNT).then(|| key.to_vec()))))
    }
}

/// Reads cached records, for half a minute at most.
fn read_while_exists(view: &dyn ReadView, path: &Path) -> Result<(), KvError> {
    for _ in (0..1500).take_while(|_| path.exists()) {
        for _ in 0..600 {
            view.get(KeySpace::Index, b"absent")?;
        }
        std::thread::sleep(Duration::from_millis(20));
    }
    Ok(())
}

pub(super) fn machines() -> StateMachineFactory {
    Arc::new(|_| Arc::new(Toy))
}

pub(super) fn command(key: u64, value: &[u8]) -> Bytes {
    [&key.to_be_bytes(), value].concat().into()
}

/// Counts the applied commands; one that was applied twice counts twice.
pub(super) fn count(read: &dyn ReadView) -> Result<u64, KvError> {
    let bytes = read.get(KeySpace::Index, COUNT)?;
    Ok(bytes.map_or(0, |bytes| u64::from_be_bytes(bytes.try_into().unwrap())))
}

pub(super) fn value(group: &dyn ConsensusGroup, key: u64) -> Option<Vec<u8>> {
    group.read(|state| state.get(KeySpace::Body, &key.to_be_bytes()).unwrap()).unwrap()
}

/// Returns the checksum of a key's value, after checking that the body matches it.
pub(super) fn checksum(read: &dyn ReadView, key: u64) -> Option<u32> {
    let crc = read.get(KeySpace::Index, &key.to_be_bytes()).unwrap()?;
    let body =
        read.get(KeySpace::Body, &key.to_be_bytes()).unwrap().expect("written with its checksum");
    let crc = u32::from_be_bytes(crc.try_into().unwrap());
    assert_eq!(crc, crc32fast::hash(&body));
    Some(crc)
}

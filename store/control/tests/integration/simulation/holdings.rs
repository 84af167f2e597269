//! Numbers of the messages that a node holds, whether it runs or not.

use std::{collections::BTreeSet, fs, path::Path, sync::Arc};

use mailrook_cluster::{RaftLogStore, StateStoreEngine};
use mailrook_kv::ReadView;
use mailrook_mailbox::{AccountOperation, ShardCommand, execute_query, shard_query};
use mailrook_types::{AccountId, MailboxName, NodeId, ShardId, Uid, UidSet};

use crate::simulation::{tables::SimEngine, world::World};

/// Kind of an entry with a command, which is the second byte of its header.
const COMMAND: u8 = 1;

/// Reads a node's tables of a shard.
pub fn stored(world: &World, id: NodeId, shard: ShardId, accounts: &[AccountId]) -> Vec<usize> {
    let open = world.node(id).map(|node| node.surviving_replicas()).unwrap_or_default();
    let open = open.iter().find(|replica| replica.shard() == shard);
    let numbers = open.and_then(|open| open.read_tables(|view| inboxes(view, accounts)));
    let folder = world.members[&id].dir.join(format!("groups/{shard}"));
    numbers.unwrap_or_else(|| flushed_inboxes(&folder, accounts))
}

fn inboxes(view: &dyn ReadView, accounts: &[AccountId]) -> Vec<usize> {
    accounts.iter().filter_map(|account| inbox(view, *account)).flatten().collect()
}

/// Reads an account's inbox, if these tables have it.
fn inbox(view: &dyn ReadView, account: AccountId) -> Option<Vec<usize>> {
    let call = shard_query::mailboxes(account);
    let list = call.decoder.decode(execute_query(view, 0, &call.request).unwrap()).ok()??;
    let inbox = list.mailboxes.iter().find(|known| known.name == MailboxName::inbox())?;
    let all = UidSet::from_range(Uid::MIN..=Uid::MAX);
    let call = shard_query::index(account, inbox.status.id, all, u32::MAX);
    let index = call.decoder.decode(execute_query(view, 0, &call.request).unwrap()).unwrap()?;
    Some(index.iter().map(|entry| entry.internal_date.0 as usize).collect())
}

/// Reads the tables in a group's directory, which has none before the first flush.
fn flushed_inboxes(folder: &Path, accounts: &[AccountId]) -> Vec<usize> {
    let current = fs::read_to_string(folder.join("current")).unwrap_or_default();
    let mut found = Vec::new();
    if let Ok(tables) = Arc::new(SimEngine::default()).open(&folder.join(current.trim()), false) {
        tables.visit(&mut |view| found = inboxes(view, accounts));
    }
    found
}

/// Reads a shard's durable log, whose entries may be uncommitted.
pub fn logged(log: &dyn RaftLogStore, shard: ShardId) -> BTreeSet<usize> {
    // The log numbers its groups from 1.
    let group = u64::from(shard.0) + 1;
    let read = |(first, last)| log.read_entries(group, first, last + 1, usize::MAX).unwrap();
    let entries = log.entry_bounds(group).map(read).unwrap_or_default();
    entries.iter().filter_map(|entry| appended(&entry.head, &entry.body)).collect()
}

/// Number of the message that a log entry appends.
fn appended(head: &[u8], body: &[u8]) -> Option<usize> {
    let command = (head[1] == COMMAND).then(|| ShardCommand::decode(body).unwrap())?;
    let ShardCommand::Account(command) = command else { return None };
    let AccountOperation::Append(batch) = command.operation else { return None };
    Some(batch.messages.first()?.internal_date.0 as usize)
}

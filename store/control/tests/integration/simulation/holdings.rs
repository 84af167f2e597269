//! Messages that each node holds, whether it runs or not: in tables, in its log, and in its quarantine.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::Path,
    sync::Arc,
};

use mailrook_cluster::{RaftLogStore, StateStoreEngine, quarantine_path};
use mailrook_kv::ReadView;
use mailrook_mailbox::{AccountOperation, ShardCommand, execute_query, shard_query};
use mailrook_types::{AccountId, MailboxName, NodeId, ShardId, Uid, UidSet};

use crate::simulation::{tables::SimEngine, world::World};

/// Length of a log entry's header.
const HEAD_BYTES: usize = 34;

/// Kind of an entry with a command, which is the second byte of its header.
const COMMAND: u8 = 1;

/// UIDs and numbers of the messages in an inbox, ascending.
pub type Inbox = Vec<(u32, usize)>;

/// Messages of one replica of a shard.
#[derive(Clone, Debug)]
pub struct Holding {
    pub node: NodeId,
    pub shard: ShardId,
    pub is_quarantined: bool,
    /// Content of its tables.
    pub inboxes: BTreeMap<AccountId, Inbox>,
    /// Numbers of the messages in its tables or its log, committed or not.
    pub numbers: BTreeSet<usize>,
}

/// Reads all replicas of the shards.
pub fn holdings(world: &World, accounts: &[AccountId]) -> Vec<Holding> {
    let mut all = Vec::new();
    for (node, member) in &world.members {
        for shard in (1..=world.shards).map(ShardId) {
            let holding = |is_quarantined, inboxes: BTreeMap<AccountId, Inbox>, logged| {
                let mut numbers: BTreeSet<usize> = logged;
                numbers.extend(inboxes.values().flatten().map(|(_, number)| *number));
                Holding { node: *node, shard, is_quarantined, inboxes, numbers }
            };
            let open = world.node(*node).map(|node| node.surviving_replicas()).unwrap_or_default();
            let open = open.iter().find(|replica| replica.shard() == shard);
            let inboxes = open.and_then(|open| open.read_tables(|view| inboxes(view, accounts)));
            let folder = member.dir.join(format!("groups/{shard}"));
            let inboxes = inboxes.unwrap_or_else(|| flushed_inboxes(&folder, accounts));
            all.push(holding(false, inboxes, logged(&member.disk, shard)));
            let quarantined = fs::read_dir(quarantine_path(&member.dir)).into_iter().flatten();
            for entry in quarantined.flatten() {
                if entry.file_name().to_string_lossy().starts_with(&format!("group-{shard}-")) {
                    let folder = entry.path();
                    all.push(holding(true, flushed_inboxes(&folder, accounts), saved_log(&folder)));
                }
            }
        }
    }
    all
}

fn inboxes(view: &dyn ReadView, accounts: &[AccountId]) -> BTreeMap<AccountId, Inbox> {
    accounts.iter().filter_map(|account| Some((*account, inbox(view, *account)?))).collect()
}

/// Reads an account's inbox, if these tables have it.
fn inbox(view: &dyn ReadView, account: AccountId) -> Option<Inbox> {
    let call = shard_query::mailboxes(account);
    let list = call.decoder.decode(execute_query(view, 0, &call.request).unwrap()).ok()??;
    let inbox = list.mailboxes.iter().find(|known| known.name == MailboxName::inbox())?;
    let all = UidSet::from_range(Uid::MIN..=Uid::MAX);
    let call = shard_query::index(account, inbox.status.id, all, u32::MAX);
    let index = call.decoder.decode(execute_query(view, 0, &call.request).unwrap()).unwrap()?;
    Some(index.iter().map(|entry| (entry.uid.get(), entry.internal_date.0 as usize)).collect())
}

/// Reads the tables in a group's directory, which has none before the first flush.
fn flushed_inboxes(folder: &Path, accounts: &[AccountId]) -> BTreeMap<AccountId, Inbox> {
    let current = fs::read_to_string(folder.join("current")).unwrap_or_default();
    let mut found = BTreeMap::new();
    if let Ok(tables) = Arc::new(SimEngine::default()).open(&folder.join(current.trim()), false) {
        tables.visit(&mut |view| found = inboxes(view, accounts));
    }
    found
}

/// Numbers of the messages in a shard's durable log.
pub fn logged(log: &dyn RaftLogStore, shard: ShardId) -> BTreeSet<usize> {
    // The log numbers its groups from 1.
    let group = u64::from(shard.0) + 1;
    let read = |(first, last)| log.read_entries(group, first, last + 1, usize::MAX).unwrap();
    let entries = log.entry_bounds(group).map(read).unwrap_or_default();
    entries.iter().filter_map(|entry| appended(&entry.head, &entry.body)).collect()
}

/// Reads the log that was saved in a quarantined group's directory.
fn saved_log(folder: &Path) -> BTreeSet<usize> {
    let saved = fs::read(folder.join("raft-log")).unwrap_or_default();
    let (mut rest, mut numbers) = (&saved[..], BTreeSet::new());
    while let Some((length, entry)) = rest.split_first_chunk() {
        let (head, after) = entry.split_at(HEAD_BYTES);
        let (body, after) = after.split_at(u32::from_le_bytes(*length) as usize);
        numbers.extend(appended(head, body));
        rest = after;
    }
    numbers
}

/// Number of the message that a log entry appends.
fn appended(head: &[u8], body: &[u8]) -> Option<usize> {
    let command = (head[1] == COMMAND).then(|| ShardCommand::decode(body).unwrap())?;
    let ShardCommand::Account(command) = command else { return None };
    let AccountOperation::Append(batch) = command.operation else { return None };
    Some(batch.messages.first()?.internal_date.0 as usize)
}

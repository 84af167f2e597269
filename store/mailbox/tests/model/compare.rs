//! Comparison of everything that the reference knows with the answers of the shard.

use mailrook_kv::{KeySpace, MemorySnapshot, ReadView, ScanDirection};
use mailrook_mailbox::{
    MailboxChanges, MailboxInfo, MailboxList, MailboxRef, MailboxStatus, MessageDetail,
    MessageIndexEntry, MovedTableEntry, QuotaUsage, ShardAnswer, ShardQuery, SharedTableId,
    execute_query, slot_of_table_key,
};
use mailrook_types::{
    AccountId, BlobHash, Flags, MailboxId, MailboxName, MessageId, ModSeq, SystemFlags, Timestamp,
    Uid, UidSet, UidValidity,
};

use crate::{
    account::{Account, Mailbox, Message},
    generate::{ACCOUNTS, TABLE_KEYS, TABLES, chunks},
    reference::Reference,
    slots::State,
};

pub fn all(snapshot: &MemorySnapshot, now: i64, reference: &Reference) {
    let ask = |query: ShardQuery| execute_query(snapshot, now, &query).unwrap();
    for id in 1..=ACCOUNTS {
        account(snapshot, now, reference, id);
    }
    compare_tables(&ask, now, reference);
}

/// Compares one account.
pub fn account(snapshot: &MemorySnapshot, now: i64, reference: &Reference, id: u64) {
    let ask = |query: ShardQuery| execute_query(snapshot, now, &query).unwrap();
    let account = AccountId(id);
    match reference.accounts.get(&id).filter(|known| known.live) {
        None => {
            assert_eq!(ask(ShardQuery::Mailboxes { account }), ShardAnswer::NoSuchAccount);
            assert_eq!(ask(ShardQuery::Quota { account }), ShardAnswer::NoSuchAccount);
            let mailbox = MailboxId(1);
            assert_eq!(ask(ShardQuery::Uids { account, mailbox }), ShardAnswer::NoSuchAccount);
        }
        Some(known) => compare_account(&ask, account, known),
    }
}

fn compare_account(ask: &impl Fn(ShardQuery) -> ShardAnswer, account: AccountId, known: &Account) {
    let (messages, storage_bytes) = known.usage();
    let quota = QuotaUsage { limit: known.limit, storage_bytes, messages };
    assert_eq!(ask(ShardQuery::Quota { account }), ShardAnswer::Quota(quota));
    let infos = known.names.iter().map(|(name, id)| MailboxInfo {
        name: name.clone(),
        special_use: known.boxes[id].special_use,
        status: MailboxStatus {
            first_unseen: None,
            keywords: Vec::new(),
            ..status(*id, &known.boxes[id])
        },
    });
    let list = MailboxList {
        mailboxes: infos.collect(),
        subscriptions: known.subscriptions.iter().cloned().collect(),
    };
    for prefix in ["I", "INBOX/", "a"] {
        let begins = |name: &MailboxName| name.as_str().starts_with(prefix);
        let mut part = list.clone();
        part.mailboxes.retain(|info| begins(&info.name));
        part.subscriptions.retain(begins);
        let prefix = prefix.to_owned();
        let query = ShardQuery::MailboxesByPrefix { account, prefix };
        assert_eq!(ask(query), ShardAnswer::Mailboxes(part));
    }
    assert_eq!(ask(ShardQuery::Mailboxes { account }), ShardAnswer::Mailboxes(list));
    for (name, id) in &known.names {
        let mailbox = &known.boxes[id];
        for by in [MailboxRef::Name(name.clone()), MailboxRef::Id(MailboxId(*id))] {
            let told = ask(ShardQuery::Status { account, mailbox: by });
            assert_eq!(told, ShardAnswer::Status(status(*id, mailbox)));
        }
        compare_mailbox(ask, account, MailboxId(*id), mailbox);
    }
    compare_annotations(ask, account, known);
    let gone = MailboxId(known.next_mailbox + 1);
    assert_eq!(ask(ShardQuery::Uids { account, mailbox: gone }), ShardAnswer::NoSuchMailbox);
}

fn compare_annotations(
    ask: &impl Fn(ShardQuery) -> ShardAnswer,
    account: AccountId,
    known: &Account,
) {
    let query = |mailbox| ShardQuery::Annotations {
        account,
        mailbox: Some(MailboxId(mailbox)),
        with_values: true,
    };
    for mailbox in std::iter::once(0).chain(known.boxes.keys().copied()) {
        let ShardAnswer::Annotations(told) = ask(query(mailbox)) else {
            panic!("no annotations");
        };
        let told: Vec<_> =
            told.into_iter().map(|one| ((one.mailbox.0, one.entry), one.value)).collect();
        let expected = known.annotations.iter();
        let expected: Vec<_> = expected
            .filter(|((of, _), _)| *of == mailbox)
            .map(|(key, value)| (key.clone(), value.clone()))
            .collect();
        assert_eq!(told, expected);
    }
}

fn uid(number: u32) -> Uid {
    Uid::new(number).unwrap()
}

fn status(id: u64, mailbox: &Mailbox) -> MailboxStatus {
    let having = |test: fn(&Message) -> bool| {
        mailbox.messages.values().filter(|message| test(message)).count() as u64
    };
    let unseen = |message: &Message| !message.system.contains(SystemFlags::SEEN);
    MailboxStatus {
        id: MailboxId(id),
        uid_validity: UidValidity::new(mailbox.uid_validity).unwrap(),
        uid_next: uid(mailbox.uid_next),
        highest_modseq: ModSeq(mailbox.highest),
        history_floor: ModSeq(mailbox.floor),
        messages: having(|_| true),
        unseen: having(unseen),
        deleted: having(|message| message.system.contains(SystemFlags::DELETED)),
        size_bytes: mailbox.messages.values().map(|message| u64::from(message.size)).sum(),
        first_unseen: mailbox
            .messages
            .iter()
            .find(|(_, message)| unseen(message))
            .map(|(number, _)| uid(*number)),
        keywords: mailbox.keywords.clone(),
    }
}

fn entry(mailbox: &Mailbox, number: u32, message: &Message) -> MessageIndexEntry {
    MessageIndexEntry {
        uid: uid(number),
        modseq: ModSeq(message.modseq),
        flags: Flags {
            system: message.system,
            keywords: mailbox
                .keywords
                .iter()
                .filter(|known| message.keywords.contains(known))
                .cloned()
                .collect(),
        },
        internal_date: Timestamp(message.internal),
        saved: Timestamp(message.saved),
        size: message.size,
        crlf_growth: message.body.crlf_growth,
        message: MessageId(message.id),
    }
}

fn compare_mailbox(
    ask: &impl Fn(ShardQuery) -> ShardAnswer,
    account: AccountId,
    id: MailboxId,
    mailbox: &Mailbox,
) {
    let uids: UidSet = mailbox.messages.keys().map(|number| uid(*number)).collect();
    assert_eq!(ask(ShardQuery::Uids { account, mailbox: id }), ShardAnswer::Uids(uids));
    let some = UidSet::from_range(uid(2)..=uid(7));
    compare_flags(ask, (account, id), mailbox, &some);
    compare_messages(
        ask,
        (account, id),
        mailbox,
        &UidSet::from_range(Uid::MIN..=Uid::MAX),
        u32::MAX,
    );
    compare_messages(ask, (account, id), mailbox, &some, 3);
    for uids in [None, Some(some)] {
        compare_changes(ask, (account, id), mailbox, uids);
    }
    for message in mailbox.messages.values() {
        compare_body(ask, message.body.hash);
    }
}

/// Compares the messages that have one flag and lack another, among `some` and among all.
fn compare_flags(
    ask: &impl Fn(ShardQuery) -> ShardAnswer,
    (account, id): (AccountId, MailboxId),
    mailbox: &Mailbox,
    some: &UidSet,
) {
    let flags = || SystemFlags::ALL.iter().map(|(flag, _)| *flag);
    let pairs = flags().flat_map(|with| flags().map(move |without| (with, without)));
    let single = flags().flat_map(|flag| [(flag, SystemFlags::NONE), (SystemFlags::NONE, flag)]);
    for (with, without) in pairs.chain(single) {
        for uids in [None, Some(some.clone())] {
            let matches = |(number, message): &(&u32, &Message)| {
                message.system.contains(with)
                    && message.system == message.system - without
                    && uids.as_ref().is_none_or(|uids| uids.contains(uid(**number)))
            };
            let expected = mailbox.messages.iter().filter(matches);
            let expected = expected.map(|(number, _)| uid(*number)).collect();
            let query = ShardQuery::UidsByFlags { account, mailbox: id, uids, with, without };
            assert_eq!(ask(query), ShardAnswer::Uids(expected));
        }
    }
}

/// Compares all that is known of the first `limit` messages among `asked`.
fn compare_messages(
    ask: &impl Fn(ShardQuery) -> ShardAnswer,
    (account, id): (AccountId, MailboxId),
    mailbox: &Mailbox,
    asked: &UidSet,
    limit: u32,
) {
    let wanted = || {
        mailbox
            .messages
            .iter()
            .filter(|(number, _)| asked.contains(uid(**number)))
            .take(limit as usize)
    };
    let index = wanted()
        .map(|(number, message)| entry(mailbox, *number, message))
        .collect::<Vec<MessageIndexEntry>>();
    let query = ShardQuery::Index { account, mailbox: id, uids: asked.clone(), limit };
    let flags = |entries: &Vec<MessageIndexEntry>| -> Vec<_> {
        let of = |entry: &MessageIndexEntry| (entry.uid, entry.flags.clone());
        entries.iter().map(of).collect()
    };
    let marks = ShardQuery::Flags { account, mailbox: id, uids: asked.clone(), limit };
    assert_eq!(ask(marks), ShardAnswer::Flags(flags(&index)));
    assert_eq!(ask(query), ShardAnswer::Index(index));
    let details = wanted().map(|(number, message)| MessageDetail {
        uid: uid(*number),
        hash: message.body.hash,
        body_size: message.body.size,
        prefix: message.prefix.clone(),
        detail: message.body.detail.clone(),
    });
    let query = ShardQuery::Details { account, mailbox: id, uids: asked.clone(), limit };
    assert_eq!(ask(query), ShardAnswer::Details(details.collect()));
    let signatures =
        wanted().map(|(number, message)| (uid(*number), message.body.signature.clone())).collect();
    let query = ShardQuery::Signatures { account, mailbox: id, uids: asked.clone(), limit };
    assert_eq!(ask(query), ShardAnswer::Signatures(signatures));
}

fn compare_changes(
    ask: &impl Fn(ShardQuery) -> ShardAnswer,
    (account, id): (AccountId, MailboxId),
    mailbox: &Mailbox,
    uids: Option<UidSet>,
) {
    let since = ModSeq(mailbox.highest.saturating_sub(3));
    // Changes before the restoration may be lost, so all messages are returned.
    let since_kept = if since.0 >= mailbox.floor { since.0 } else { 0 };
    let concerns = |number: u32| uids.as_ref().is_none_or(|uids| uids.contains(uid(number)));
    let changed = mailbox
        .messages
        .iter()
        .filter(|(number, message)| message.modseq > since_kept && concerns(**number));
    let vanished =
        mailbox.expunged.iter().filter(|(modseq, number)| *modseq > since.0 && concerns(*number));
    let changes = MailboxChanges {
        status: MailboxStatus { first_unseen: None, ..status(id.0, mailbox) },
        changed: changed.map(|(number, message)| entry(mailbox, *number, message)).collect(),
        vanished: (since.0 >= mailbox.floor)
            .then(|| vanished.map(|(_, number)| uid(*number)).collect()),
        next: None,
    };
    assert_eq!(
        ask(ShardQuery::Changes {
            account,
            mailbox: id,
            since,
            uids: uids.clone(),
            after: None,
            limit: u32::MAX,
        }),
        ShardAnswer::Changes(changes.clone())
    );
    compare_pieces(ask, (account, id, since), uids, &changes);
}

fn compare_body(ask: &impl Fn(ShardQuery) -> ShardAnswer, hash: BlobHash) {
    let all = chunks(hash.0[0] - 1);
    assert_eq!(
        ask(ShardQuery::Chunks { hash, first: 0, count: 9 }),
        ShardAnswer::Chunks(all.clone())
    );
    for first in [0, 1] {
        let one = all.iter().skip(first as usize).take(1).cloned().collect();
        assert_eq!(ask(ShardQuery::Chunks { hash, first, count: 1 }), ShardAnswer::Chunks(one));
    }
}

/// Compares the changes read in the smallest possible pages.
fn compare_pieces(
    ask: &impl Fn(ShardQuery) -> ShardAnswer,
    (account, mailbox, since): (AccountId, MailboxId, ModSeq),
    uids: Option<UidSet>,
    whole: &MailboxChanges,
) {
    let (mut after, mut changed, mut vanished) = (None, Vec::new(), None);
    loop {
        let piece = match ask(ShardQuery::Changes {
            account,
            mailbox,
            since,
            uids: uids.clone(),
            after,
            limit: 1,
        }) {
            ShardAnswer::Changes(piece) => piece,
            other => panic!("not changes: {other:?}"),
        };
        assert!(piece.next.is_none_or(|next| Some(next) > after), "it goes on");
        changed.extend(piece.changed);
        vanished = vanished.or(piece.vanished);
        after = piece.next;
        if after.is_none() {
            break;
        }
    }
    changed.sort_by_key(|entry| entry.uid);
    assert_eq!((&changed, &vanished), (&whole.changed, &whole.vanished));
}

/// Slot, key and value of an entry.
type Found = (u16, Vec<u8>, Vec<u8>);

fn compare_tables(ask: &impl Fn(ShardQuery) -> ShardAnswer, now: i64, reference: &Reference) {
    for table in 0..TABLES {
        let live = |key: &Vec<u8>| {
            let (value, expires) = reference.tables.get(&(table, key.clone()))?;
            expires.is_none_or(|at| at > now).then(|| value.clone())
        };
        let mut expected = Vec::new();
        for number in 0..TABLE_KEYS {
            let key = vec![b'k', number];
            let here = reference.is_here(table, &key);
            let value = live(&key).filter(|_| here);
            assert_eq!(
                ask(ShardQuery::TableGet { table: SharedTableId(table), key: key.clone() }),
                match here {
                    true => ShardAnswer::TableValue(value.clone()),
                    false => ShardAnswer::SlotNotHere,
                }
            );
            expected.extend(
                value.map(|value| (slot_of_table_key(SharedTableId(table), &key), key, value)),
            );
        }
        expected.sort();
        let elsewhere = (reference.slots.iter()).filter(|(_, (_, state))| *state != State::Here);
        let elsewhere: Vec<u16> = elsewhere.map(|(slot, _)| *slot).collect();
        for limit in [2, 100] {
            let by_slots =
                |prefix| scan_slots(ask, SharedTableId(table), prefix, limit, &elsewhere);
            assert_eq!(by_slots(b"k"), expected);
            assert_eq!(by_slots(b"q"), []);
            for keys in [vec![]..vec![0xff], vec![b'k', 1]..vec![b'k', 3]] {
                let mut within = expected.clone();
                within.retain(|(_, key, _)| keys.contains(key));
                within.sort_by(|a, b| b.1.cmp(&a.1));
                let found = scan_descending(ask, SharedTableId(table), keys, limit, &elsewhere);
                assert_eq!(found, within);
            }
            let whole = |prefix| scan(ask, SharedTableId(table), prefix, limit);
            if reference.slots.is_empty() {
                assert_eq!(whole(b"k"), Some(expected.clone()));
                assert_eq!(whole(b"q"), Some(Vec::new()));
            } else {
                assert_eq!(whole(b"k"), None);
            }
        }
    }
    for (slot, (move_id, state)) in &reference.slots {
        compare_fenced(ask, now, reference, *slot, *move_id, *state);
    }
}

/// Checks that fenced entries can be read only by the move that fenced them.
fn compare_fenced(
    ask: &impl Fn(ShardQuery) -> ShardAnswer,
    now: i64,
    reference: &Reference,
    slot: u16,
    move_id: u64,
    state: State,
) {
    let entries = |fenced_by| {
        ask(ShardQuery::SlotEntries { fenced_by: Some(fenced_by), slots: vec![slot], after: None })
    };
    let tables = reference.tables.iter();
    let there = tables.filter(|((table, key), (_, expires))| {
        slot_of_table_key(SharedTableId(*table), key) == slot && expires.is_none_or(|at| at > now)
    });
    let there = there.map(|((table, key), (value, expires))| MovedTableEntry {
        table: SharedTableId(*table),
        key: key.clone(),
        value: value.clone(),
        expires: expires.map(Timestamp),
    });
    let expected = match state {
        State::Fenced => ShardAnswer::SlotEntries { entries: there.collect(), complete: true },
        _ => ShardAnswer::SlotNotHere,
    };
    assert_eq!(entries(move_id), expected);
    assert_eq!(entries(move_id + 1), ShardAnswer::SlotNotHere);
}

fn slots_in_use() -> Vec<u16> {
    let keys = (0..TABLES).flat_map(|table| (0..TABLE_KEYS).map(move |key| (table, key)));
    keys.map(|(table, key)| slot_of_table_key(SharedTableId(table), &[b'k', key])).collect()
}

/// Scans all slots, a few entries at a time.
fn scan_slots(
    ask: &impl Fn(ShardQuery) -> ShardAnswer,
    table: SharedTableId,
    prefix: &[u8],
    limit: u32,
    not_here: &[u16],
) -> Vec<Found> {
    let mut found: Vec<Found> = Vec::new();
    loop {
        let query = ShardQuery::TableScanSlots {
            table,
            prefix: prefix.to_vec(),
            slots: slots_in_use(),
            after: found.last().map(|(slot, key, _)| (*slot, key.clone())),
            limit,
        };
        let ShardAnswer::SlotsScanned { entries, elsewhere } = ask(query) else {
            panic!("not a scan")
        };
        assert_eq!(elsewhere, not_here);
        if entries.is_empty() {
            // Only the order within a slot is specified.
            found.sort_by_key(|(slot, _, _)| *slot);
            return found;
        }
        found.extend(entries);
    }
}

/// Reads a key range page by page.
fn scan_descending(
    ask: &impl Fn(ShardQuery) -> ShardAnswer,
    table: SharedTableId,
    mut keys: std::ops::Range<Vec<u8>>,
    limit: u32,
    not_here: &[u16],
) -> Vec<Found> {
    let mut found = Vec::new();
    loop {
        let query =
            ShardQuery::TableRange { table, keys: keys.clone(), slots: slots_in_use(), limit };
        let ShardAnswer::TableRange { page, elsewhere } = ask(query) else { panic!("not a range") };
        assert_eq!(elsewhere, not_here);
        assert!(page.entries.len() <= limit as usize);
        let unread_end = page.unread_end();
        for (key, value) in page.entries {
            found.push((slot_of_table_key(table, &key), key, value));
        }
        match unread_end {
            Some(end) => keys.end = end,
            None => return found,
        }
    }
}

fn scan(
    ask: &impl Fn(ShardQuery) -> ShardAnswer,
    table: SharedTableId,
    prefix: &[u8],
    limit: u32,
) -> Option<Vec<Found>> {
    let mut found: Vec<Found> = Vec::new();
    loop {
        let after = found.last().map(|(slot, key, _)| (*slot, key.clone()));
        let query = ShardQuery::TableScan { table, prefix: prefix.to_vec(), after, limit };
        let entries = match ask(query) {
            ShardAnswer::TableEntries(entries) => entries,
            ShardAnswer::SlotNotHere => return None,
            other => panic!("not a scan: {other:?}"),
        };
        if entries.is_empty() {
            // Only the order within a slot is specified.
            found.sort_by_key(|(slot, _, _)| *slot);
            return Some(found);
        }
        found.extend(entries);
    }
}

/// Checks that the expiry and purge queues are empty after a month without commands.
pub fn nothing_expires(snapshot: &MemorySnapshot) {
    let mut left = Vec::new();
    snapshot
        .scan(KeySpace::Index, &[0x40], &[0x42], ScanDirection::Forward, &mut |key, _| {
            left.push(key.to_vec());
            std::ops::ControlFlow::Continue(())
        })
        .unwrap();
    assert_eq!(left, Vec::<Vec<u8>>::new());
}

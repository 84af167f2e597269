//! Restores from a backup in which one thing is damaged.

use std::{cell::Cell, fs, ops::ControlFlow, path::Path, rc::Rc};

use mailrook_backup::{BackupTarget, Identity, exact_time};
use mailrook_cluster::{DataDirImport, ImportPosition, LogAnchor, import_folder};
use mailrook_kv::{KeySpace, KvStore, prefix_end};
use mailrook_mailbox::{account_keys, body_part_keys, check_invariants, single_chunk_key};
use mailrook_store_api::{
    PreparedMessage,
    meta::{AccountRecord, MetaCommand, meta_query},
    shard::{
        AccountOperation, AdoptionChange, AdoptionOperation, BodySource, CardWrite,
        ContactsOperation, Forwarding, ScriptRef, ScriptText, ShardCommand, SieveChange,
        SieveOperation, StoredUidl, Uidl, Vacation,
    },
};
use mailrook_types::{AccountId, ShardId, Timestamp, Uid};

use super::{ONE, TWO, TestCluster, encodings::with_attachment, parts::move_account, store_backup};
use crate::{
    account_state::{AccountState, DirectoryState},
    cluster_import::{import_cluster, read_directory},
    contacts::past_cards,
    continued_source::ContinuedSource,
    error::RestoreError,
    losses::Losses,
    mbox::MboxExport,
    repository::RepositorySource,
    selection::Selection,
    source::{EntryVisitor, GroupSource, RecordVisitor},
};

#[derive(Clone, PartialEq)]
enum Damage {
    /// The chunk with this key.
    Body(Vec<u8>),
    /// The chunk with this key cannot be read for now.
    Outage(Vec<u8>),
    /// The snapshot of each shard is encrypted for another key.
    OtherKey,
    Records(AccountId),
    /// All records of this shard.
    Snapshot(ShardId),
    Entry(ShardId, u64),
}

/// Backup with one snapshot, whose log starts there.
#[derive(Clone)]
struct DamagedBackup {
    cluster: Rc<TestCluster>,
    damage: Damage,
    has_snapshot: bool,
}

fn damaged() -> RestoreError {
    RestoreError::Damaged("a file is damaged".to_owned())
}

impl GroupSource for DamagedBackup {
    fn shards(&self) -> Vec<ShardId> {
        self.cluster.shards()
    }

    fn position(&self, shard: ShardId) -> Result<ImportPosition, RestoreError> {
        match self.has_snapshot {
            true => self.cluster.position(shard),
            false => Ok(ImportPosition::default()),
        }
    }

    fn visit_records(
        &self,
        shard: ShardId,
        space: KeySpace,
        range: (&[u8], &[u8]),
        visit: RecordVisitor<'_>,
    ) -> Result<(), RestoreError> {
        if !self.has_snapshot {
            return Ok(());
        }
        if self.damage == Damage::OtherKey && shard != ShardId::META {
            let [target, name, wanted, found] = ["backup", "pack", "a", "b"].map(str::to_owned);
            return Err(
                mailrook_backup::BackupError::OtherKey { target, name, wanted, found }.into()
            );
        }
        if self.damage == Damage::Snapshot(shard) {
            return Err(damaged());
        }
        if let Damage::Records(account) = self.damage
            && shard != ShardId::META
            && space == KeySpace::Detail
        {
            let prefix = account_keys(account);
            let end = prefix_end(&prefix);
            let mut is_hit = false;
            let overlap = (range.0.max(&prefix[..]), range.1.min(&end[..]));
            if overlap.0 < overlap.1 {
                self.cluster.visit_records(shard, space, overlap, &mut |_, _| {
                    is_hit = true;
                    ControlFlow::Break(())
                })?;
            }
            if is_hit {
                return Err(damaged());
            }
        }
        self.cluster.visit_records(shard, space, range, visit)
    }

    fn bodies(
        &self,
        shard: ShardId,
        keys: &[Vec<u8>],
    ) -> Result<Vec<Option<Vec<u8>>>, RestoreError> {
        if matches!(&self.damage, Damage::Outage(key) if keys.contains(key)) {
            return Err(RestoreError::Unavailable("timeout".to_owned()));
        }
        let bodies = keys.iter().zip(self.cluster.bodies(shard, keys)?);
        let is_intact =
            |key: &Vec<u8>| self.has_snapshot && self.damage != Damage::Body(key.clone());
        Ok(bodies.map(|(key, body)| body.filter(|_| is_intact(key))).collect())
    }

    fn visit_entries(
        &self,
        shard: ShardId,
        position: ImportPosition,
        visit: EntryVisitor<'_>,
    ) -> Result<(), RestoreError> {
        if position.index < self.cluster.position(shard)?.index {
            return Err(damaged());
        }
        let mut is_hit = false;
        self.cluster.visit_entries(shard, position, &mut |entry| {
            is_hit = self.damage == Damage::Entry(shard, entry.index);
            match is_hit {
                true => Ok(ControlFlow::Break(())),
                false => visit(entry),
            }
        })?;
        match is_hit {
            true => Err(damaged()),
            false => Ok(()),
        }
    }

    fn skip_damage(
        &self,
        shard: ShardId,
        position: ImportPosition,
    ) -> Result<Option<ImportPosition>, RestoreError> {
        let (snapshot, index) = (self.cluster.position(shard)?, position.index + 1);
        Ok(Some(match position.index < snapshot.index {
            true => snapshot,
            false => ImportPosition { index, ..position },
        }))
    }

    fn older(&self) -> Result<Option<Box<dyn GroupSource>>, RestoreError> {
        let mut older = self.clone();
        older.has_snapshot = false;
        Ok(self.has_snapshot.then(|| Box::new(older) as Box<dyn GroupSource>))
    }
}

/// Two accounts on one shard. Of the messages `a1` to `a4` and `b1` to `b4`, the first two are in the snapshot.
fn two_accounts() -> (TestCluster, [AccountRecord; 2]) {
    let mut cluster = TestCluster::new();
    cluster.time_ms = 1_800_000_000_000;
    let a = cluster.add("a@example.test");
    let mut others = (0..20).map(|number| cluster.add(&format!("b{number}@example.test")));
    let b = others.find(|other| other.shard == a.shard).unwrap();
    for number in 1..=4 {
        cluster.deliver(&a, &format!("a{number}"));
        cluster.deliver(&b, &format!("b{number}"));
        if number == 2 {
            cluster.back_up();
        }
    }
    (cluster, [a, b])
}

fn with_damage(cluster: TestCluster, damage: Damage) -> DamagedBackup {
    DamagedBackup { cluster: Rc::new(cluster), damage, has_snapshot: true }
}

fn body_key(text: &str) -> Vec<u8> {
    let raw = format!("Subject: {text}\r\n\r\n{text}\r\n");
    let message = PreparedMessage::new(raw.as_bytes()).unwrap();
    single_chunk_key(&message.to_new_body(BodySource::Inline(Vec::new())).hash)
}

/// Subjects of an account's messages, with `!` after those whose body is lost, their stored
/// UIDLs, its ACLs, its kept mail, marks and legal hold, the sizes of its contact cards, its active
/// script, vacation subject and forwarding.
fn listing(state: &AccountState<'_>) -> Result<String, RestoreError> {
    let mut subjects = Vec::new();
    for mailbox in state.contents()? {
        let messages: Vec<_> = mailbox.messages.iter().collect();
        let mut intact = Vec::new();
        state.visit_stored(&mailbox.info, &messages, |message, _| {
            intact.push(message.entry.uid);
            Ok(())
        })?;
        for message in messages {
            let mark = if intact.contains(&message.entry.uid) { "" } else { "!" };
            subjects.push(message.sender_and_subject().1 + mark);
        }
        subjects.extend(mailbox.acl.iter().map(|of| format!("acl:{}", of.rights)));
        state.visit_uidls(mailbox.info.status.id, &mut |uidls| {
            subjects.extend(uidls.iter().map(|of| format!("{}={}", of.uid, of.uidl)));
            Ok(())
        })?;
    }
    for message in state.kept()?.iter().flat_map(|mailbox| &mailbox.messages) {
        subjects.push(format!("kept:{}", message.sender_and_subject().1));
    }
    subjects.extend(state.removed_bodies()?.iter().map(|_| "mark".to_owned()));
    subjects.extend(state.retention()?.retention.has_legal_hold.then(|| "held".to_owned()));
    let cards = past_cards(state)?.0.into_iter().flatten();
    subjects.extend(cards.map(|card| format!("card:{}", card.content_len())));
    let past = state.sieve()?;
    let active = past.sieve.active.and_then(|id| past.text(id));
    subjects.extend(active.map(|text| String::from_utf8_lossy(text).into_owned()));
    subjects.extend(past.sieve.vacation.subject);
    let targets = past.sieve.forwarding.targets;
    subjects.extend(targets.iter().map(ToString::to_string));
    Ok(subjects.join(" "))
}

/// Listing of an account that is restored by itself, and true if a problem is reported.
fn restore_account(source: &dyn GroupSource, record: &AccountRecord) -> (String, bool) {
    let read = |state: &AccountState<'_>| Ok((listing(state)?, !state.replay.problems.is_empty()));
    AccountState::salvage(source, (record.shard, record.id), None, read).unwrap()
}

/// Listings of the accounts in a restored cluster, and the report of losses.
fn restore_cluster(source: &DamagedBackup, accounts: &[AccountRecord; 2]) -> ([String; 2], String) {
    let dir = tempfile::tempdir().unwrap();
    let store = dir.path().join("store");
    let import = DataDirImport::open(&import_folder(&store), &source.shards(), "").unwrap();
    let is_marked = Cell::new(false);
    let mark = || {
        is_marked.set(true);
        Ok(())
    };
    let losses = import_cluster(&import, source, &|_| {}, &mark, &super::NEW_CLUSTER).unwrap();
    assert!(is_marked.get() && losses.check(0, false).is_err());
    let shard = import.group(accounts[0].shard).unwrap();
    let violations = shard.read(|view| check_invariants(view).unwrap()).unwrap();
    assert_eq!(violations, Vec::<String>::new());
    if let Damage::Body(key) = &source.damage {
        let left = shard.read(|view| view.get(KeySpace::Body, key).unwrap());
        assert_eq!(left.unwrap(), None, "the same mail would get the placeholder");
    }
    let listings = accounts.each_ref().map(|record| {
        let read = shard.read(|view| listing(&AccountState::of_view(view, record.id)));
        read.unwrap().unwrap()
    });
    import.finish(&store).unwrap();
    (listings, losses.text())
}

#[test]
fn archive_goes_on_after_a_survivor_has_bridged_its_gap() {
    let (cluster, [account, _]) = two_accounts();
    let (shard, start) = (account.shard, cluster.position(account.shard).unwrap());
    let read = |source: &dyn GroupSource| {
        let mut entries = Vec::new();
        let read = source.visit_entries(shard, start, &mut |entry| {
            entries.push(entry);
            Ok(ControlFlow::Continue(()))
        });
        (entries, read.is_ok())
    };
    let (all, _) = read(&cluster);
    let source = with_damage(cluster, Damage::Entry(shard, all[1].index));
    // The survivor's log ends before the gap, in it, after it, and with the archive.
    for (length, expected) in [(1, 1), (2, 2), (3, all.len()), (all.len(), all.len())] {
        let tail = |_, after: LogAnchor| {
            Ok(all[..length].iter().filter(|entry| entry.index > after.index).cloned().collect())
        };
        let read = read(&ContinuedSource { source: &source, tail: &tail });
        assert_eq!(read, (all[..expected].to_vec(), expected == all.len()), "{length}");
    }
}

#[test]
fn damaged_body_costs_one_message() {
    let (cluster, accounts) = two_accounts();
    let source = with_damage(cluster, Damage::Body(body_key("a2")));
    assert_eq!(restore_account(&source, &accounts[0]).0, "a1 a2! a3 a4");
    let (listings, losses) = restore_cluster(&source, &accounts);
    assert_eq!(listings, ["a1 a3 a4", "b1 b2 b3 b4"]);
    assert!(losses.contains("  a@example.test\n    message in INBOX, UID 2"), "{losses}");
    assert_eq!(losses.matches("message in").count(), 1, "{losses}");
}

#[test]
fn damaged_part_costs_its_messages_unless_the_log_has_it_again() {
    for (later, expected) in [
        (None, ["a1 a2 a3 a4", "b1 b2 b3 b4"]),
        (Some("a6"), ["a1 a2 a3 a4 a5 a6", "b1 b2 b3 b4 b5"]),
    ] {
        let (mut cluster, accounts) = two_accounts();
        let prepare = |subject: &str| PreparedMessage::new(&with_attachment(subject)).unwrap();
        for (to, message) in accounts.iter().zip([prepare("a5"), prepare("b5")]) {
            cluster.deliver_chunks(to, &message, message.chunks().to_vec());
        }
        cluster.back_up();
        if let Some(message) = later.map(prepare) {
            cluster.deliver_chunks(&accounts[0], &message, message.chunks().to_vec());
        }
        let snapshot = &cluster.groups[&accounts[0].shard].backup.0;
        let part = body_part_keys(snapshot, &prepare("a5").hash()).unwrap().remove(0);
        let source = with_damage(cluster, Damage::Body(part));

        let dir = tempfile::tempdir().unwrap();
        let store = dir.path().join("store");
        let import = DataDirImport::open(&import_folder(&store), &source.shards(), "").unwrap();
        let losses =
            import_cluster(&import, &source, &|_| {}, &|| Ok(()), &super::NEW_CLUSTER).unwrap();
        assert_eq!(losses.text().contains("message in"), later.is_none());
        let shard = import.group(accounts[0].shard).unwrap();
        let violations = shard.read(|view| check_invariants(view).unwrap()).unwrap();
        assert_eq!(violations, Vec::<String>::new());
        for (record, expected) in accounts.iter().zip(expected) {
            let read = shard.read(|view| listing(&AccountState::of_view(view, record.id)));
            assert_eq!(read.unwrap().unwrap(), expected);
        }
        import.finish(&store).unwrap();
    }
}

#[test]
fn damaged_body_is_removed_from_an_account_that_is_being_migrated() {
    let (mut cluster, accounts) = two_accounts();
    let claim =
        AdoptionOperation { token: Some(7), change: AdoptionChange::Claim { is_exclusive: true } };
    let a = &accounts[0];
    cluster.operate(a.shard, a.id, AccountOperation::Adopt(claim));
    let source = with_damage(cluster, Damage::Body(body_key("a2")));
    let (listings, losses) = restore_cluster(&source, &accounts);
    assert_eq!(listings, ["a1 a3 a4", "b1 b2 b3 b4"]);
    assert!(!losses.contains("unreadable"), "{losses}");
}

#[test]
fn damaged_records_cost_only_their_account() {
    let (cluster, accounts) = two_accounts();
    let source = with_damage(cluster, Damage::Records(accounts[0].id));
    assert_eq!(restore_account(&source, &accounts[0]), ("a3 a4".to_owned(), true));
    assert_eq!(restore_account(&source, &accounts[1]), ("b1 b2 b3 b4".to_owned(), false));
    let (listings, losses) = restore_cluster(&source, &accounts);
    assert_eq!(listings, ["a3 a4", "b1 b2 b3 b4"]);
    assert!(losses.contains("a@example.test"), "{losses}");
    assert!(losses.contains("such as those of migrations"), "{losses}");
    assert!(!losses.contains(&accounts[1].address.to_string()), "{losses}");
}

#[test]
fn a_rebuilt_shard_keeps_stored_uidls_contacts_and_sieve() {
    let (mut cluster, accounts) = two_accounts();
    let b = &accounts[1];
    let uidl = StoredUidl { uid: Uid::MIN, order: 0, uidl: Uidl::parse(b"old").unwrap() };
    let change = AdoptionChange::SetUidls(cluster.mailbox_id(b, "INBOX"), vec![uidl]);
    let operation = AdoptionOperation { token: None, change };
    cluster.operate(b.shard, b.id, AccountOperation::Adopt(operation));
    let operation = ContactsOperation {
        if_in_state: None,
        writes: vec![CardWrite::Create { key: 1, token: None, content: "{}".to_owned() }],
    };
    cluster.operate(b.shard, b.id, AccountOperation::Contacts(operation));
    for change in [
        SieveChange::Put {
            name: "rules".to_owned(),
            text: ScriptText::Inline(b"keep;".to_vec()),
            may_replace: false,
            scripts_max: 1,
        },
        SieveChange::Activate(Some(ScriptRef::Name("rules".to_owned()))),
        SieveChange::SetVacation(Vacation {
            subject: Some("Away".to_owned()),
            ..Vacation::default()
        }),
        SieveChange::SetForwarding(Forwarding {
            targets: vec![accounts[0].address.clone()],
            keep_copy: true,
            bindings: Vec::new(),
        }),
    ] {
        let operation = SieveOperation { if_in_state: None, change };
        cluster.operate(b.shard, b.id, AccountOperation::Sieve(operation));
    }
    let source = with_damage(cluster, Damage::Records(accounts[0].id));
    assert_eq!(
        restore_cluster(&source, &accounts).0[1],
        "b1 b2 b3 b4 1=old card:2 keep; Away a@example.test"
    );
}

#[test]
fn legal_hold_survives_damage_and_keeps_no_placeholder() {
    for case in 0..4 {
        let (mut cluster, accounts) = two_accounts();
        let [a, b] = &accounts;
        cluster.deliver(a, "a5");
        let entry = cluster.groups[&a.shard].log.len() as u64;
        cluster.keep(b, true);
        cluster.mark_removed(b, "b2");
        cluster.remove(b, "INBOX", 2);
        let (damage, expected) = match case {
            0 => (Damage::Records(a.id), "b1 b3 b4 kept:b2 mark held"),
            1 => (Damage::Body(body_key("b1")), "b3 b4 kept:b2 mark held"),
            2 => (Damage::Body(body_key("b2")), "b1 b3 b4 mark held"),
            _ => (Damage::Entry(a.shard, entry), "b1 b2 b3 b4 mark held"),
        };
        let (listings, losses) = restore_cluster(&with_damage(cluster, damage), &accounts);
        assert_eq!(listings[1], expected);
        assert_eq!(losses.contains("kept message from INBOX"), case == 2, "{losses}");
    }
}

#[test]
fn mail_after_a_log_gap_returns_and_no_deletion_hits_it() {
    let (mut cluster, accounts) = two_accounts();
    let a = &accounts[0];
    // UID 3 is that of a3, which is lost; a replay would give it to a4.
    cluster.remove(a, "INBOX", 3);
    let a3 = cluster.position(a.shard).unwrap().index + 1;
    let source = with_damage(cluster, Damage::Entry(a.shard, a3));
    assert_eq!(restore_account(&source, a), ("a1 a2 a4".to_owned(), true));
    let (listings, losses) = restore_cluster(&source, &accounts);
    assert_eq!(listings, ["a1 a2 a4", "b1 b2 b3 b4"]);
    assert!(losses.contains("a@example.test\n    mail that arrived after"), "{losses}");
}

#[test]
fn log_gap_revives_no_revoked_share() {
    for (has_gap, kept) in [(true, ""), (false, " acl:lr")] {
        let (mut cluster, accounts) = two_accounts();
        let [a, b] = &accounts;
        cluster.share_inbox(a, "lr");
        cluster.share_inbox(b, "lr");
        cluster.share_inbox(a, "");
        let revocation = cluster.groups[&a.shard].log.len() as u64;
        cluster.deliver(a, "a5");
        let damage = match has_gap {
            true => Damage::Entry(a.shard, revocation),
            false => Damage::Body(body_key("a1")),
        };
        let (listings, losses) = restore_cluster(&with_damage(cluster, damage), &accounts);
        assert!(listings[0].ends_with("a4 a5"), "{listings:?}");
        assert_eq!(listings[1], format!("b1 b2 b3 b4{kept}"));
        let command = format!("share add {} anyone lr --mailbox=INBOX", b.address);
        assert_eq!(losses.contains(&command), has_gap, "{losses}");
    }
}

#[test]
fn gap_in_the_directory_log_keeps_earlier_accounts() {
    let (mut cluster, accounts) = two_accounts();
    cluster.add("late@example.test");
    let late = cluster.position(ShardId::META).unwrap().index + 1;
    let source = with_damage(cluster, Damage::Entry(ShardId::META, late));
    let (listings, losses) = restore_cluster(&source, &accounts);
    assert_eq!(listings, ["a1 a2 a3 a4", "b1 b2 b3 b4"]);
    assert!(losses.contains("directory\n    accounts, passwords"), "{losses}");
}

#[test]
fn mbox_export_skips_a_damaged_body_and_overwrites_nothing() {
    let (cluster, [a, _]) = two_accounts();
    let source = with_damage(cluster, Damage::Body(body_key("a2")));
    let (dir, selection) = (tempfile::tempdir().unwrap(), Selection::default());
    let export = || {
        let mut export = MboxExport::new(&source, &selection, dir.path());
        export.run(Some(&a.address), "").unwrap();
        export.losses.text()
    };
    assert!(export().contains("subject \"a2\""));
    assert!(export().contains("cannot write"));
    let mbox = fs::read_to_string(dir.path().join("a@example.test/INBOX.mbox")).unwrap();
    let subjects: Vec<&str> =
        mbox.lines().filter_map(|line| line.strip_prefix("Subject: ")).collect();
    assert_eq!(subjects, ["a1", "a3", "a4"]);
}

#[test]
fn failed_mbox_export_leaves_no_file_and_can_be_repeated() {
    let (cluster, [a, _]) = two_accounts();
    let mut source = with_damage(cluster, Damage::Outage(body_key("a2")));
    let (dir, selection) = (tempfile::tempdir().unwrap(), Selection::default());
    let failed = MboxExport::new(&source, &selection, dir.path()).run(Some(&a.address), "");
    assert!(failed.is_err());
    assert!(dir.path().join("a@example.test").is_dir());
    assert!(files_below(dir.path()).is_empty());

    source.damage = Damage::Outage(Vec::new());
    let mut export = MboxExport::new(&source, &selection, dir.path());
    export.run(Some(&a.address), "").unwrap();
    let inbox = dir.path().join("a@example.test/INBOX.mbox");
    assert_eq!(export.files, [(inbox, 4)]);
}

#[test]
fn wrong_key_stops_the_restore_and_is_no_loss() {
    let source = with_damage(two_accounts().0, Damage::OtherKey);
    let (dir, selection) = (tempfile::tempdir().unwrap(), Selection::default());
    let mut export = MboxExport::new(&source, &selection, dir.path());
    assert!(matches!(export.run(None, ""), Err(RestoreError::Failed(_))));
    assert!(export.losses.is_empty());
}

#[test]
fn incomplete_restore_ends_with_counts() {
    let mut losses = Losses::default();
    losses.add("a@example.test", "all mail");
    let error = losses.check(0, false).unwrap_err().to_string();
    assert!(error.ends_with("0 messages were restored, and the report lists 1 loss"), "{error}");
}

#[test]
fn deleted_since_reports_a_removal_of_the_account() {
    let (mut cluster, [a, _]) = two_accounts();
    let since = Timestamp(cluster.time_ms);
    cluster.meta(MetaCommand::RemoveAccount(a.address.clone()));
    let removed = cluster.time_ms;
    cluster.add("a@example.test");
    let dir = tempfile::tempdir().unwrap();
    let losses = |since| {
        let selection = Selection { deleted_since: Some(since), ..Selection::default() };
        let mut export = MboxExport::new(&cluster, &selection, dir.path());
        export.run(Some(&a.address), "").unwrap();
        export.losses.text()
    };
    let at = format!("--at {}", exact_time(removed - 1));
    assert!(losses(since).contains(&at), "{}", losses(since));
    assert_eq!(losses(Timestamp(removed + 1)), "");
}

fn files_below(folder: &Path) -> Vec<std::path::PathBuf> {
    let paths = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let below = |path: std::path::PathBuf| match path.is_dir() {
        true => files_below(&path),
        false => vec![path],
    };
    paths.flat_map(below).collect()
}

#[test]
fn no_damaged_file_loses_mail_silently() {
    let dir = tempfile::tempdir().unwrap();
    let (cluster, [a, _]) = two_accounts();
    let identity = Identity::generate().unwrap();
    let folder = dir.path().join("backup");
    let target = BackupTarget::Folder(folder.clone());
    store_backup(&cluster, &target, &identity);
    let mut incomplete = 0;
    for file in files_below(&folder) {
        // Nothing can be read without these, as there is no second snapshot.
        if file.ends_with("format") || file.parent().unwrap().ends_with("snapshots") {
            continue;
        }
        let intact = fs::read(&file).unwrap();
        // A marker.
        if intact.is_empty() {
            continue;
        }
        let (mut flipped, middle) = (intact.clone(), intact.len() / 2);
        flipped[middle] ^= 1;
        for content in [None, Some(&intact[..middle]), Some(&flipped[..])] {
            let case = format!("{} as {:?} bytes", file.display(), content.map(<[u8]>::len));
            match content {
                Some(content) => fs::write(&file, content).unwrap(),
                None => fs::remove_file(&file).unwrap(),
            }
            let source = RepositorySource::open(&target, &identity, None).expect(&case);
            let found = DirectoryState::salvage(&source, |directory| {
                directory.report(&mut Losses::default())?;
                directory.account(&a.address)
            });
            assert!(found.expect(&case).is_some(), "{case}");
            let (listing, is_reported) = restore_account(&source, &a);
            // Each log file has one entry.
            let missing = 4 - listing.split_whitespace().count();
            assert!(missing <= usize::from(is_reported), "{case}: {listing}");
            incomplete += missing;
        }
        fs::write(&file, intact).unwrap();
    }
    assert_eq!(incomplete, 6, "a3 and a4, each in three ways");
}

/// Imports the backup in a folder. Returns the report of losses, and true if the import must not be resumed.
fn import_repository(target: &BackupTarget, identity: &Identity) -> (String, bool) {
    let source = RepositorySource::open(target, identity, None).unwrap();
    let dir = tempfile::tempdir().unwrap();
    let store = dir.path().join("store");
    let import = DataDirImport::open(&import_folder(&store), &source.shards(), "").unwrap();
    let is_marked = Cell::new(false);
    let mark = || {
        is_marked.set(true);
        Ok(())
    };
    let losses = import_cluster(&import, &source, &|_| {}, &mark, &super::NEW_CLUSTER).unwrap();
    import.finish(&store).unwrap();
    (losses.text(), is_marked.get())
}

#[test]
fn new_shard_whose_log_is_lost_is_reported() {
    let mut cluster = TestCluster::new();
    cluster.back_up();
    let mut added = (0..20).map(|number| cluster.add(&format!("a{number}@example.test")));
    let address = added.find(|record| record.shard == TWO).unwrap().address;
    let entries = cluster.groups.remove(&TWO).unwrap().log.len() as u64;
    let (dir, identity) = (tempfile::tempdir().unwrap(), Identity::generate().unwrap());
    let target = BackupTarget::Folder(dir.path().join("backup"));
    let writer = store_backup(&cluster, &target, &identity);
    let (losses, _) = import_repository(&target, &identity);
    assert!(losses.contains(&format!("{address}\n    all mail")), "{losses}");

    // With a record of its log, the shard is restored, empty.
    let last_entries = [(TWO.0, entries)].into();
    writer.record_all_archived(cluster.time_ms, last_entries).unwrap();
    let (losses, _) = import_repository(&target, &identity);
    assert!(losses.contains(&format!("  shard {TWO}\n")), "{losses}");
    assert!(losses.contains(&address.to_string()), "{losses}");
}

#[test]
fn import_from_an_older_snapshot_is_not_resumed() {
    let (cluster, _) = two_accounts();
    let (dir, identity) = (tempfile::tempdir().unwrap(), Identity::generate().unwrap());
    let folder = dir.path().join("backup");
    let target = BackupTarget::Folder(folder.clone());
    store_backup(&cluster, &target, &identity);
    // The logs have everything.
    fs::remove_dir_all(folder.join("packs")).unwrap();
    assert_eq!(import_repository(&target, &identity), (String::new(), true));
}

#[test]
fn an_outage_of_the_repository_is_not_a_refusal() {
    let (cluster, _) = two_accounts();
    let (dir, identity) = (tempfile::tempdir().unwrap(), Identity::generate().unwrap());
    let folder = dir.path().join("backup");
    let target = BackupTarget::Folder(folder.clone());
    store_backup(&cluster, &target, &identity);
    let source = RepositorySource::open(&target, &identity, None).unwrap();
    // A file in place of the directory: an I/O error that is neither damage nor a missing file.
    fs::remove_dir_all(folder.join("snapshots")).unwrap();
    fs::write(folder.join("snapshots"), "").unwrap();
    let error = source.previous_period().err().unwrap();
    assert!(matches!(error, RestoreError::Unavailable(_)), "{error}");
}

/// Losses of the part with this shard, and the shard on which its directory has the account.
fn restore_part(source: &DamagedBackup, shard: ShardId, account: AccountId) -> (String, ShardId) {
    let (dir, groups) = (tempfile::tempdir().unwrap(), [ShardId::META, shard]);
    let import = DataDirImport::open(&dir.path().join("store"), &groups, "").unwrap();
    let losses = import_cluster(&import, source, &|_| {}, &|| Ok(()), &super::NEW_CLUSTER).unwrap();
    let meta = import.group(ShardId::META).unwrap();
    let record = read_directory(meta, meta_query::account_by_id(account)).unwrap();
    (losses.text(), record.unwrap().shard)
}

#[test]
fn damage_is_reported_by_the_part_that_has_the_shard() {
    for kind in 0..3 {
        let (cluster, [a, _]) = two_accounts();
        let damage = match kind {
            0 => Damage::Body(body_key("a2")),
            1 => Damage::Records(a.id),
            _ => Damage::Entry(a.shard, cluster.groups[&a.shard].backup.1.index + 1),
        };
        let source = with_damage(cluster, damage);
        for shard in [ONE, TWO] {
            let (losses, _) = restore_part(&source, shard, a.id);
            assert_eq!(losses.contains("a@example.test"), shard == a.shard, "{kind}: {losses}");
        }
    }
}

#[test]
fn damaged_snapshot_of_another_part_does_not_undo_a_move() {
    let mut cluster = TestCluster::new();
    let a = cluster.add("a@example.test");
    let to = if a.shard == ONE { TWO } else { ONE };
    move_account(&mut cluster, &a, to);
    cluster.back_up();
    let directory = &cluster.groups[&ShardId::META];
    let earlier = (directory.store.snapshot(), directory.backup.1);
    cluster.meta(MetaCommand::CommitMove { id: 1, takeover: 1, found_open: false });
    cluster.shard(to, &ShardCommand::Tick);
    cluster.back_up();
    cluster.groups.get_mut(&ShardId::META).unwrap().backup = earlier;
    let source = with_damage(cluster, Damage::Snapshot(to));
    assert_eq!(restore_part(&source, a.shard, a.id).1, to);
}

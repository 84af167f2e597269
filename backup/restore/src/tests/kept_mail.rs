//! Kept mail, legal holds and the marks of `message remove`, in restores and merges.

use std::{
    io::{BufRead, BufReader, Read, Write},
    os::unix::net::UnixListener,
    path::Path,
    thread,
};

use mailrook_admin_api::{AdminClient, AdminReply, RestoreReply};
use mailrook_store_api::{
    meta::{PolicyKind, PolicySelection, PolicySubject, meta_list},
    shard::{
        AppendBatch, NewMessage, ReplacementMessage, Retention, RetentionOperation, retention_call,
    },
};
use mailrook_types::{BlobHash, MessageId};

use super::*;
use crate::{
    account::AccountRestore, account_state::PastMailbox, admin_connection::AdminConnection,
    live_directory::LiveDirectory, observer::RestoreObserver, recreated::Recreated,
    removed_mail::RemovedBodies, selection::Selection,
};

impl TestCluster {
    fn read_live<T>(
        &self,
        record: &AccountRecord,
        read: impl FnOnce(&AccountState<'_>) -> Result<T, RestoreError>,
    ) -> T {
        let snapshot = self.groups[&record.shard].store.snapshot();
        read(&AccountState::of_view(&snapshot, record.id)).unwrap()
    }

    /// Makes an account keep its deleted mail.
    pub(super) fn keep(&mut self, record: &AccountRecord, has_legal_hold: bool) {
        let version = self.read_live(record, |state| state.retention()).version;
        let retention = Retention { keeps_deleted: true, has_legal_hold, excess_bytes: 0 };
        self.operate(record.shard, record.id, retention_call::set(retention, version).request);
    }

    pub(super) fn mark_removed(&mut self, record: &AccountRecord, subject: &str) {
        let mark = retention_call::mark_removed(vec![hash(subject)]);
        self.operate(record.shard, record.id, mark.request);
    }

    fn remove_range(&mut self, record: &AccountRecord, first: u32, last: u32) {
        let uids = UidSet::from_range(Uid::new(first).unwrap()..=Uid::new(last).unwrap());
        let mailbox = self.mailbox_id(record, "INBOX");
        self.operate(record.shard, record.id, AccountOperation::Remove { mailbox, uids });
    }

    fn add_kept_draft(&mut self, record: &AccountRecord, subject: &str) {
        let prepared = prepare(subject);
        let message = NewMessage {
            body: prepared.to_new_body(BodySource::Inline(prepared.chunks().to_vec())),
            prefix: Vec::new(),
            internal_date: Timestamp(5),
            flags: Flags::default(),
        };
        let mailbox =
            MailboxRef::Kept { folder: MailboxName::parse("Old").unwrap(), is_draft: true };
        let messages =
            ReplacementMessage::Carried(AppendBatch { mailbox, messages: vec![message] });
        let add = AccountOperation::RestoreMessages { messages, uids: one_uid(1) };
        self.operate(record.shard, record.id, add);
    }
}

fn prepare(subject: &str) -> PreparedMessage {
    PreparedMessage::new(format!("Subject: {subject}\r\n\r\n{subject}\r\n").as_bytes()).unwrap()
}

pub(super) fn hash(subject: &str) -> BlobHash {
    prepare(subject).hash()
}

/// Lists messages as `FOLDER:SUBJECT`.
pub(super) fn listed(mailboxes: &[PastMailbox]) -> Vec<String> {
    let mut found = Vec::new();
    for PastMailbox { info, messages, .. } in mailboxes {
        found.extend(
            messages.iter().map(|of| format!("{}:{}", info.name, of.sender_and_subject().1)),
        );
    }
    found
}

fn open_backup(cluster: &TestCluster, dir: &tempfile::TempDir, until_ms: i64) -> RepositorySource {
    let identity = Identity::generate().unwrap();
    let target = BackupTarget::Folder(dir.path().join("backup"));
    store_backup(cluster, &target, &identity);
    RepositorySource::open(&target, &identity, Some(Timestamp(until_ms))).unwrap()
}

/// Starts a server that has restored no account, and whose accounts have marked one body.
fn mock_server(socket: &Path, marked: BlobHash) -> AdminConnection {
    let listener = UnixListener::bind(socket).unwrap();
    thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = BufReader::new(stream.unwrap());
            let lines = stream.by_ref().lines().map(|line| line.unwrap().to_lowercase());
            let head = Vec::from_iter(lines.take_while(|line| !line.is_empty()));
            let length = head.iter().find_map(|line| line.strip_prefix("content-length: "));
            let mut body = vec![0; length.unwrap().parse().unwrap()];
            stream.read_exact(&mut body).unwrap();
            let request: serde_json::Value = serde_json::from_slice(&body).unwrap();
            let restored = match request["step"]["step"].as_str() {
                Some("find-restored") => RestoreReply::RestoredAs { id: None },
                Some("list-removed") => RestoreReply::Removed(Vec::from_iter(
                    request["step"]["after"].is_null().then_some(marked),
                )),
                _ => panic!("unexpected request: {request}"),
            };
            let reply = serde_json::to_string(&AdminReply::Restored { restored }).unwrap();
            let reply =
                format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{reply}", reply.len());
            stream.get_mut().write_all(reply.as_bytes()).unwrap();
        }
    });
    AdminConnection::new(AdminClient::new(socket))
}

/// Each expunge is larger than what a command purges, and a replay has no ticks.
#[test]
fn replay_of_one_account_has_the_same_folders_and_kept_mail() {
    type Outline = Vec<(String, Option<Uid>, MessageId, BlobHash)>;
    fn outline(state: &AccountState<'_>) -> Result<Outline, RestoreError> {
        let mut outline = Vec::new();
        for (mailboxes, has_uids) in [(state.contents()?, true), (state.kept()?, false)] {
            for PastMailbox { info, messages, .. } in mailboxes {
                outline.extend(messages.iter().map(|of| {
                    let (target, uid) =
                        ((&info.name, info.special_use), has_uids.then_some(of.entry.uid));
                    (format!("{target:?}"), uid, of.entry.message, of.detail.hash)
                }));
            }
        }
        outline.sort();
        Ok(outline)
    }
    let (mut cluster, [ann]) = new_site(["ann"]);
    (1..=210).for_each(|number| cluster.deliver(&ann, &number.to_string()));
    cluster.keep(&ann, false);
    cluster.remove_range(&ann, 1, 70);
    cluster.back_up();
    cluster.remove_range(&ann, 71, 140);
    cluster.shard(ann.shard, &ShardCommand::Tick);
    let kept = cluster.read_live(&ann, |state| state.kept()).remove(0).messages;
    let ids = |positions: [usize; 2]| positions.map(|at| kept[at].entry.message).to_vec();
    let to = cluster.mailbox_id(&ann, "Sent");
    for operation in [
        RetentionOperation::Restore { messages: ids([69, 139]), to },
        RetentionOperation::End(ids([68, 138])),
    ] {
        cluster.operate(ann.shard, ann.id, AccountOperation::Retention(operation));
    }
    cluster.add_kept_draft(&ann, "draft");
    cluster.deliver(&ann, "last");
    cluster.remove_range(&ann, 141, 210);
    cluster.shard(ann.shard, &ShardCommand::Tick);

    let replayed = AccountState::with(&cluster, &ann, outline).unwrap();
    assert_eq!(replayed.len(), 210);
    assert_eq!(replayed, cluster.read_live(&ann, outline));
    let mut compared = crate::trial_restore::Compared::default();
    crate::trial_restore::compare(&cluster, &ann, &mut compared).unwrap();
    assert_eq!((compared.messages, compared.problems), (210, Vec::new()));
}

#[test]
fn removed_mail_and_folders_become_kept_mail_only_under_a_legal_hold() {
    let (mut cluster, [ann]) = new_site(["ann"]);
    cluster.keep(&ann, false);
    for subject in ["deleted", "removed since", "filed", "phishing"] {
        cluster.deliver(&ann, subject);
    }
    cluster.remove_range(&ann, 1, 2);
    let removed = RemovedBodies::from(["removed since", "phishing"].map(hash));
    let select = |cluster: &TestCluster, has_new_legal_hold, sends_folders| {
        listed(&cluster.read_live(&ann, |state| {
            let sent = if sends_folders { state.contents()? } else { Vec::new() };
            state.mail_to_keep(has_new_legal_hold, &removed, &sent)
        }))
    };
    let all = ["INBOX:deleted", "INBOX:removed since", "INBOX:filed", "INBOX:phishing"];
    assert_eq!(select(&cluster, false, false), all[..1]);
    assert_eq!(select(&cluster, true, false), all);
    assert_eq!(select(&cluster, true, true), [all[0], all[1], all[3]]);
    cluster.keep(&ann, true);
    assert_eq!(select(&cluster, false, false), all[..2]);
}

#[test]
fn restore_of_a_removed_account_skips_later_removals_and_returns_kept_mail() {
    struct Silent;
    impl RestoreObserver for Silent {
        fn progress(&self, _: &str) {}
    }
    let (mut cluster, [ann]) = new_site(["ann"]);
    cluster.back_up();
    cluster.keep(&ann, false);
    for subject in ["deleted", "phishing", "wanted"] {
        cluster.deliver(&ann, subject);
    }
    cluster.remove(&ann, "INBOX", 1);
    let until_ms = cluster.time_ms;
    cluster.mark_removed(&ann, "phishing");
    cluster.remove(&ann, "INBOX", 2);
    cluster.meta(MetaCommand::RemoveAccount(ann.address.clone()));
    cluster.operate(ann.shard, ann.id, AccountOperation::Account(AccountAdminOperation::Delete));

    let dir = tempfile::tempdir().unwrap();
    let source = &open_backup(&cluster, &dir, until_ms);
    let server = &mock_server(&dir.path().join("admin.sock"), hash("wanted"));
    let report = DirectoryState::with(source, |directory| {
        let restore = AccountRestore {
            source: Some(source),
            directory,
            live: &LiveDirectory::default(),
            selection: &Selection::default(),
            into_folder: None,
            dry_run: true,
            server,
            recreated: &Recreated::new(server),
            observer: &Silent,
            monitor: None,
        };
        let other = Address::parse("other@example.test").unwrap();
        let removed = AccountState::with(source, &ann, |state| {
            restore.removed_bodies((&ann, state), Some(&other))
        });
        assert_eq!(removed?, RemovedBodies::from(["phishing", "wanted"].map(hash)));
        restore.run(&ann, None)
    });
    let report = report.unwrap();
    assert_eq!((report.missing(), report.skipped.len()), (1, 1));
    assert!(report.skipped[0].contains(r#"subject "phishing""#), "{:?}", report.skipped);
    assert_eq!(report.notes, ["Missing: 1 kept message."]);
}

#[test]
fn later_backup_that_cannot_be_read_is_reported() {
    struct Unreadable;
    impl GroupSource for Unreadable {
        fn shards(&self) -> Vec<ShardId> {
            unreachable!()
        }

        fn position(&self, _: ShardId) -> Result<ImportPosition, RestoreError> {
            unreachable!()
        }

        fn visit_records(
            &self,
            _: ShardId,
            _: KeySpace,
            _: (&[u8], &[u8]),
            _: RecordVisitor<'_>,
        ) -> Result<(), RestoreError> {
            unreachable!()
        }

        fn bodies(&self, _: ShardId, _: &[Vec<u8>]) -> Result<Vec<Option<Vec<u8>>>, RestoreError> {
            unreachable!()
        }

        fn visit_entries(
            &self,
            _: ShardId,
            _: ImportPosition,
            _: EntryVisitor<'_>,
        ) -> Result<(), RestoreError> {
            unreachable!()
        }

        fn latest(&self) -> Result<Option<Box<dyn GroupSource>>, RestoreError> {
            Err(RestoreError::Failed("another key".to_owned()))
        }
    }
    let (_, cause) = crate::later_legal_holds::later_legal_holds(&Unreadable, &[]).unwrap();
    assert_eq!(cause.as_deref(), Some("another key"));
}

#[test]
fn cluster_restore_to_an_earlier_time_lifts_no_legal_hold() {
    let (mut cluster, [ann]) = new_site(["ann"]);
    cluster.back_up();
    let until_ms = cluster.time_ms;
    let late = cluster.add("late@example.test");
    for account in [&ann, &late] {
        cluster.set_legal_hold(PolicySubject::Account(account.id), Some("case"));
    }
    let dir = tempfile::tempdir().unwrap();
    let source = open_backup(&cluster, &dir, until_ms);
    let import = DataDirImport::open(&dir.path().join("store"), &source.shards(), "").unwrap();
    import_cluster(&import, &source, &|_| {}, &|| Ok(()), &NEW_CLUSTER).unwrap();
    let meta = import.group(ShardId::META).unwrap();
    let holds = meta_list::policies(PolicySelection::Kind(PolicyKind::LEGAL_HOLD));
    let holds = meta.read(|view| DirectoryState::of_view(view).list(holds)).unwrap().unwrap();
    assert_eq!(
        Vec::from_iter(holds.into_iter().map(|of| of.key.owner)),
        [PolicySubject::Account(ann.id)]
    );
}

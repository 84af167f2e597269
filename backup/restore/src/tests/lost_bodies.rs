//! Restores of a shard to which a move has brought a damaged body.

use mailrook_mailbox::{ChunkRemains, UploadChunkCommand};
use mailrook_types::UploadId;

use super::{encodings::with_attachment, *};

fn bodies(state: &AccountState<'_>) -> Result<Vec<Option<Vec<u8>>>, RestoreError> {
    let messages = state.contents()?.into_iter().flat_map(|of| of.messages);
    Ok(messages.map(|message| state.body(&message).ok()).collect())
}

#[test]
fn placeholder_in_the_log_is_filled_from_another_shard_or_reported() {
    let text = b"Subject: a\r\n\r\na\r\n".to_vec();
    for (raw, has_copy) in [(text.clone(), true), (with_attachment("a"), true), (text, false)] {
        let mut cluster = TestCluster::new();
        cluster.time_ms = 1_800_000_000_000;
        let a = cluster.add("a@example.test");
        let mut others = (0..20).map(|number| cluster.add(&format!("b{number}@example.test")));
        let b = others.find(|other| other.shard != a.shard).unwrap();
        let message = PreparedMessage::new(&raw).unwrap();
        if has_copy {
            cluster.deliver_chunks(&b, &message, message.chunks().to_vec());
        }
        cluster.back_up();
        // These two commands stand in for a move.
        let lost = ChunkRemains::default().to_chunk();
        let upload = UploadChunkCommand {
            upload: UploadId(1),
            index: 0,
            expires: Timestamp(cluster.time_ms + 15),
            chunk: lost.clone(),
        };
        cluster.shard(a.shard, &ShardCommand::Upload(upload));
        cluster.deliver_chunks(&a, &message, vec![lost; message.chunks().len()]);
        let (dir, identity) = (tempfile::tempdir().unwrap(), Identity::generate().unwrap());
        let target = BackupTarget::Folder(dir.path().join("backup"));
        store_backup(&cluster, &target, &identity);
        let source = RepositorySource::open(&target, &identity, None).unwrap();

        let mut expected = vec![has_copy.then(|| raw.clone())];
        assert_eq!(AccountState::with(&source, &a, bodies).unwrap(), expected);

        let import = DataDirImport::open(&dir.path().join("store"), &source.shards(), "").unwrap();
        let losses = import_cluster(&import, &source, &|_| {}, &|| Ok(()), &NEW_CLUSTER).unwrap();
        assert_eq!(losses.text().contains("INBOX, UID 1"), !has_copy);
        expected.retain(Option::is_some);
        let shard = import.group(a.shard).unwrap();
        let restored = shard.read(|view| bodies(&AccountState::of_view(view, a.id)));
        assert_eq!(restored.unwrap().unwrap(), expected);
    }
}

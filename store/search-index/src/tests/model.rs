//! Comparison of the index with a plain scan, through generated histories.

use std::{collections::BTreeMap, fs, path::PathBuf, sync::atomic::Ordering::Relaxed};

use mailrook_mailbox::{AccountOperation, MailboxRef};
use mailrook_search_text::{Fields, Keyword, KeywordMatcher, SearchedText};
use mailrook_store_api::{LocalWordIndex, WordReply, WordRequest};
use mailrook_types::{MessageId, Uid, UidSet};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};

use super::rig::{ACCOUNT, INBOX, Rig, message};
use crate::{Content, segment::Segment};

const WORDS: [&str; 10] = [
    "invoice",
    "invoices",
    "García",
    "offer",
    "towel",
    "Haftpflichtversicherung",
    "東京都庁",
    "договор",
    "bob@shop.example",
    "INV-4711",
];
const QUERY: &str = "invoices \"invoice\" garcia tow* versicherung 東京 東京都庁 договор shop.example \
                     4711 \"offer towel\" filler17 filler599 absent";

/// For each message: whether a scan finds each keyword, and the text of its document.
type Model = BTreeMap<u64, (Vec<bool>, Option<String>)>;

#[tokio::test(start_paused = true)]
async fn index_agrees_with_a_scan() {
    for seed in 0..8 {
        run_history(seed).await;
    }
}

async fn run_history(seed: u64) {
    let (mut random, mut rig) = (StdRng::seed_from_u64(seed), Rig::new().await);
    let mut model = Model::new();
    let mut backup = (rig.snapshot(), model.clone());
    let mut old_files: Vec<(PathBuf, Vec<u8>)> = Vec::new();
    for step in 0..90 {
        let context = format!("seed {seed}, step {step}");
        let uid = Uid::new(random.random_range(1..=model.len() as u32 + 1)).unwrap();
        let (mailbox, uids) = (INBOX, UidSet::from_range(uid..=uid));
        match random.random_range(0..24_u32) {
            0..=7 => deliver(&mut rig, &mut model, &mut random),
            8 | 9 => rig.change(AccountOperation::Remove { mailbox, uids }),
            10 => rig.change(AccountOperation::Copy {
                mailbox,
                uids,
                to: MailboxRef::Id(INBOX),
                remove_originals: true,
            }),
            // The account moves to the other shard.
            11 => rig.host.shard.store(3 - rig.key().0.0, Relaxed),
            12 => backup = (rig.snapshot(), model.clone()),
            13 => {
                rig.restore(&backup.0, true);
                model.clone_from(&backup.1);
                deliver(&mut rig, &mut model, &mut random);
                rig.rescan().await;
            }
            14 => {
                // A power failure can bring back deleted files.
                for (path, bytes) in old_files.drain(..) {
                    fs::create_dir_all(path.parent().unwrap()).unwrap();
                    fs::write(path, bytes).unwrap();
                }
                rig.crash().await;
            }
            15 => damage(&rig, &mut random),
            16 => {
                rig.erase().await;
                assert_erased(&rig, &context);
            }
            17 => rig.settle().await,
            18..=20 => {
                for path in rig.files() {
                    old_files.push((path.clone(), fs::read(path).unwrap()));
                }
                for content in Content::ALL {
                    rig.index.background_step(rig.key(), content).await.unwrap();
                }
            }
            _ => compare(&rig, &model, random.random_bool(0.5), &context).await,
        }
    }
    compare(&rig, &model, true, &format!("seed {seed}")).await;
}

fn deliver(rig: &mut Rig, model: &mut Model, random: &mut StdRng) {
    let mut words = || [(); 3].map(|()| *WORDS.choose(random).unwrap()).join(" ");
    let (mut text, document) = (words(), words());
    let document = random.random_bool(0.4).then_some(document);
    if random.random_bool(0.05) {
        // Enough to spill.
        text.extend((0..600).map(|number| format!("\r\nfiller{number}")));
    }
    let raw = message(&text, document.as_deref());
    let id = rig.append(&raw).0;
    let (_, structure, _) = rig.index.replica(rig.key().0).message(ACCOUNT, id).unwrap().unwrap();
    let mut searched = SearchedText::from_message(raw.as_bytes(), &structure);
    if let Some(document) = &document {
        searched.add_attachment(vec![2], document.clone());
    }
    let keywords = Keyword::parse_all(QUERY, Fields::ALL);
    let scan = keywords.iter().map(|keyword| KeywordMatcher::new(keyword).matches(&searched));
    model.insert(id, (scan.collect(), document));
}

fn damage(rig: &Rig, random: &mut StdRng) {
    let Some(path) = rig.files().choose(random).cloned() else {
        return;
    };
    let mut bytes = fs::read(&path).unwrap();
    let at = random.random_range(0..bytes.len());
    match random.random_range(0..4_u32) {
        0 => return fs::remove_file(path).unwrap(),
        1 => bytes.truncate(at + 1),
        _ => bytes[at] ^= 4,
    }
    fs::write(path, bytes).unwrap();
}

async fn compare(rig: &Rig, model: &Model, catches_up: bool, context: &str) {
    let mut found = rig.find(QUERY, false).await;
    if catches_up {
        // Checks the checkpoint, which leaves to the scan any old mail that a restore brought back.
        let step = rig.index.with_account(rig.key(), |account| account.compact(Content::Words));
        step.await.unwrap();
        found = rig.find(QUERY, false).await;
    }
    // A lookup can discard a damaged file after it has caught up.
    for _ in 0..5 {
        if catches_up && found.backlog > 0 {
            found = rig.find(QUERY, true).await;
        }
    }
    for id in rig.stored() {
        let ((scan, document), id) = (&model[&id], MessageId(id));
        for (keyword, expected) in scan.iter().enumerate() {
            let is_right = match found.decide(keyword, id) {
                Some(true) => *expected,
                Some(false) => !*expected || found.awaits_extraction(id),
                None => true,
            };
            assert!(is_right, "{context}: keyword {keyword}, {id:?}");
        }
        if catches_up {
            assert!(!found.awaits_extraction(id), "{context}: {id:?}");
            assert_eq!(found.decide(0, id), Some(scan[0]), "{context}: {id:?}");
            let texts = rig.index.answer(rig.key().0, ACCOUNT, WordRequest::Texts(id)).await;
            let expected = Vec::from_iter(document.clone().map(|text| (vec![2_u32], text)));
            assert_eq!(texts, Some(WordReply::Texts(expected)), "{context}: {id:?}");
        }
    }
}

fn assert_erased(rig: &Rig, context: &str) {
    let (stored, dir) = (rig.stored(), format!("{}/1", rig.key().0.0));
    for path in rig.files() {
        assert!(path.parent().unwrap().ends_with(&dir), "{context}: {path:?}");
        let segment = Segment::open(path, &|_| true).unwrap();
        assert!(segment.live.iter().all(|id| stored.contains(&id)), "{context}");
    }
}

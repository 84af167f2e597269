//! Random changes on both sides, with workers that are killed and connections that break at random
//! steps. `MAILROOK_SYNC_SEED` repeats one seed.

use std::{collections::BTreeSet, env};

use futures::{FutureExt, future::BoxFuture};
use mailrook_imap_client::{ImapClient, StoreMode};
use mailrook_store_api::shard::{AccountOperation, MailboxRef, NewMailbox};
use mailrook_tests::old_server::{OldServer as Server, OldServerOptions, Software};
use mailrook_types::{FlagUpdate, Flags, SystemFlags};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IteratorRandom};

use super::rig::*;
use crate::{AccountSync, RETAINED, SyncError, SyncReport, retention::RETURNED};

const FOLDERS: [&str; 5] = ["INBOX", "A", "A/a", "B", "B/a"];

type Operation = for<'a> fn(&'a mut AccountSync) -> BoxFuture<'a, Result<SyncReport, SyncError>>;

#[tokio::test]
#[ignore = "needs --system"]
async fn nothing_is_lost_or_doubled_and_no_uid_is_reused() {
    let seeds: Vec<u64> = match env::var("MAILROOK_SYNC_SEED") {
        Ok(seed) => vec![seed.parse().unwrap()],
        Err(_) if env::var_os("MAILROOK_LONG").is_some() => (0..60).collect(),
        // In 33, the folder for a straggler changes between a crash and the next pass.
        Err(_) => vec![0, 1, 2, 33],
    };
    // With concurrent sessions, Dovecot's list index can disagree with the disk about a deleted
    // folder. `bad_input` covers that deterministically.
    let server = Server::start(OldServerOptions {
        more: "mailbox_list_index = no".to_owned(),
        ..OldServerOptions::new(Software::Dovecot, seeds.len())
    })
    .unwrap();
    for (index, seed) in seeds.into_iter().enumerate() {
        println!("seed {seed}");
        let mut world = World {
            rig: Rig::imap_only(&server, index).await,
            rng: StdRng::seed_from_u64(seed),
            last: 0,
            ledger: BTreeSet::new(),
            cached: Vec::new(),
        };
        world.move_in().await;
        world.work_here_and_roll_back().await;
    }
}

struct World {
    rig: Rig,
    rng: StdRng,
    /// Number of the last message.
    last: u32,
    /// Messages that must exist exactly once.
    ledger: BTreeSet<String>,
    /// States that clients may have cached.
    cached: Vec<Snapshot>,
}

impl World {
    async fn move_in(&mut self) {
        let mut client = self.rig.old_client().await;
        append(&mut client, "INBOX", [0]).await;
        for _ in 0..6 {
            let (mut rng, mut last) = (StdRng::seed_from_u64(self.rng.random()), self.last);
            let user = async {
                for _ in 0..8 {
                    last += 1;
                    change_there(&mut client, &mut rng, last).await;
                }
            };
            tokio::join!(user, self.interrupted(|worker| worker.sync().boxed(), 60));
            self.last = last;
        }
        let mut attempts = 0;
        while !self.interrupted(|worker| worker.final_delta().boxed(), 150).await {
            attempts += 1;
            assert!(attempts < 200, "{:?}", self.rig.worker().final_delta().await);
        }
        self.rig.assert_mirrored().await;
        self.rig.worker().release().await.unwrap();
        self.ledger = bodies(&self.rig.here().await).into_iter().collect();
    }

    async fn work_here_and_roll_back(&mut self) {
        for round in 0..6 {
            for _ in 0..6 {
                self.change_here().await;
            }
            self.deliver_there().await;
            self.interrupted(|worker| worker.fetch_stragglers().boxed(), 30).await;
            // A rollback that is abandoned, however far it got.
            if round % 2 == 1 {
                self.cached.push(self.rig.here().await);
                self.interrupted(|worker| worker.sync_back().boxed(), 250).await;
            }
            self.rig.worker().release().await.unwrap();
        }
        complete(self.rig.worker().fetch_stragglers().await);
        self.cached.push(self.rig.here().await);
        assert_eq!(bodies(&self.rig.here().await), Vec::from_iter(self.ledger.clone()));

        let mut steps = 40;
        while !self.interrupted(|worker| worker.sync_back().boxed(), steps).await {
            steps += 30;
            assert!(steps < 3_000, "{:?}", self.rig.worker().sync_back().await);
            if self.rng.random_bool(0.3) {
                self.deliver_there().await;
            }
        }
        // Mail that leaves a folder before any pass has completed it is retained for good, so a
        // rollback returns it. The ledger does not have it.
        let (here, retained) = (self.rig.here().await, self.rig.retained().await);
        let mut retained = Snapshot::from_iter(
            retained.into_iter().map(|(name, state)| (name.replacen(RETAINED, RETURNED, 1), state)),
        );
        let (returned, there): (Snapshot, Snapshot) =
            self.rig.there().await.into_iter().partition(|(name, _)| name.starts_with(RETURNED));
        retained.retain(|name, _| returned.contains_key(name));
        assert_eq!(contents(&returned), contents(&retained));
        assert_eq!(bodies(&there), Vec::from_iter(self.ledger.clone()));
        assert_eq!(contents(&there), contents(&here));
        assert!(there.keys().all(|name| !name.starts_with("Mailrook")), "{there:?}");
        for cached in &self.cached {
            assert_cache_is_safe(cached, &there);
        }
    }

    /// Runs an operation on a new worker, and within `steps` either kills it or breaks its
    /// connection. Returns true if it completed.
    async fn interrupted(&mut self, operation: Operation, steps: u32) -> bool {
        let (mut worker, control) = (self.rig.worker(), self.rig.control.clone());
        control.interrupt_after(Some(self.rng.random_range(0..steps)));
        let kills = self.rng.random_bool(0.7);
        let is_complete = tokio::select! {
            biased;
            () = control.interruption(), if kills => false,
            result = operation(&mut worker) => match result {
                Ok(report) => report.is_complete(),
                Err(error) => {
                    assert!(error.is_temporary(), "{error}");
                    false
                }
            },
        };
        drop(worker);
        control.interrupt_after(None);
        control.settle().await;
        is_complete
    }

    async fn deliver_there(&mut self) {
        let mut client = self.rig.old_client().await;
        let names = self.rig.there().await.into_keys();
        let names: Vec<_> = names
            .filter(|name| !name.starts_with("Mailrook") && !name.starts_with(RETURNED))
            .collect();
        for _ in 0..2 {
            self.last += 1;
            append(&mut client, names.iter().choose(&mut self.rng).unwrap(), [self.last]).await;
            self.ledger.insert(body(self.last));
        }
        client.logout().await;
    }

    /// Makes one change here. The store may refuse it.
    async fn change_here(&mut self) {
        let here = self.rig.here().await;
        let (from, to) = (pick(&mut self.rng), pick(&mut self.rng));
        let Some(state) = here.get(from) else {
            let new = NewMailbox { name: name(from), special_use: None, subscribed: true };
            return self.rig.execute(AccountOperation::CreateMailbox(new)).await.unwrap();
        };
        let mailbox = self.rig.folder(from).await.id;
        let message = state.messages.iter().choose(&mut self.rng);
        let uids = uids(&Vec::from_iter(message.map(|(uid, _)| *uid)));
        let operation = match self.rng.random_range(0..12) {
            0..4 => {
                self.last += 1;
                self.ledger.insert(body(self.last));
                self.rig.append_here(from, self.last).await.unwrap();
                None
            }
            4 | 5 => Some(AccountOperation::Copy {
                mailbox,
                uids,
                to: MailboxRef::Name(name(to)),
                remove_originals: true,
            }),
            6 | 7 => Some(AccountOperation::StoreFlags {
                mailbox,
                uids,
                unchanged_since: None,
                update: FlagUpdate::Replace,
                flags: Flags::system(SystemFlags::from_bits(self.rng.random_range(0..32))),
            }),
            8 => {
                self.ledger.retain(|body| message.is_none_or(|(_, message)| message.body != *body));
                Some(AccountOperation::Remove { mailbox, uids })
            }
            9 if from != "INBOX" => {
                self.ledger
                    .retain(|body| state.messages.values().all(|message| message.body != *body));
                Some(AccountOperation::DeleteMailbox(name(from)))
            }
            _ => Some(AccountOperation::RenameMailbox { from: name(from), to: name(to) }),
        };
        if let Some(operation) = operation {
            let _ = self.rig.execute(operation).await;
        }
        self.cached.extend([here, self.rig.here().await]);
    }
}

/// Makes one change on the old server, which may refuse it.
async fn change_there(client: &mut ImapClient, rng: &mut StdRng, n: u32) {
    let (from, to) = (pick(rng), pick(rng));
    if client.select(from.as_bytes()).await.is_err() {
        // Dovecot can bring back a deleted folder that the worker's session has open.
        if let Err(refusal) = client.create(from.as_bytes(), None).await {
            println!("{from} has reappeared: {refusal}");
            client.select(from.as_bytes()).await.unwrap();
        }
        return;
    }
    let uid = client.uids().await.unwrap().iter().choose(rng).into_iter().collect();
    let _ = match rng.random_range(0..12) {
        0..6 => return append(client, from, [n]).await,
        6 => client.expunge(&uid).await,
        7 | 8 => {
            client
                .store(&uid, StoreMode::Replace, &strings(&[["\\Seen", "$Work"][n as usize % 2]]))
                .await
        }
        9 => match client.copy(&uid, to.as_bytes()).await {
            Ok(_) => client.expunge(&uid).await,
            Err(error) => Err(error),
        },
        _ if from == "INBOX" => return,
        10 => client.rename(from.as_bytes(), to.as_bytes()).await,
        _ => client.delete(from.as_bytes()).await,
    };
}

fn pick(rng: &mut StdRng) -> &'static str {
    FOLDERS[rng.random_range(0..FOLDERS.len())]
}

fn bodies(snapshot: &Snapshot) -> Vec<String> {
    let messages = snapshot.values().flat_map(|folder| folder.messages.values());
    let mut bodies: Vec<_> = messages.map(|message| message.body.clone()).collect();
    bodies.sort();
    bodies
}

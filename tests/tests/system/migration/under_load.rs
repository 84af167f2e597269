//! Accounts are copied, cut over and rolled back while their users work, and while both servers are
//! killed.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::SeqCst};
use std::thread;
use std::time::Duration;

use mailrook_tests::harness::{Ports, wait_until};
use mailrook_tests::old_server::Software;
use rand::{RngExt, SeedableRng, rngs::StdRng};

use super::site::{Site, TIMEOUT, Victim, text_of};
use super::user::User;

/// Pause between the actions of one user, for each user that there is.
const PAUSE_PER_USER: Duration = Duration::from_millis(20);

struct Scenario {
    site: Site,
    users: Vec<User>,
    kills: u32,
    random: StdRng,
}

/// State that the users' threads share with the administrator.
#[derive(Default)]
struct Activity {
    actions: AtomicU32,
    kills: AtomicU32,
    is_over: AtomicBool,
}

impl Activity {
    fn wait_for(&self, actions: u32) {
        let target = self.actions.load(SeqCst) + actions;
        let has_worked = || self.actions.load(SeqCst) >= target;
        wait_until(TIMEOUT, "the users to work", has_worked).unwrap();
    }
}

/// Stops the users, also if the administrator panics.
struct Stop<'a>(&'a Activity);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.is_over.store(true, SeqCst);
    }
}

impl Scenario {
    fn new(software: Software, accounts: usize, nodes: u16) -> Scenario {
        let site = Site::start(software, accounts, nodes);
        let work = match software {
            Software::Dovecot => "Work",
            Software::Cyrus | Software::Courier => "INBOX.Work",
        };
        let accounts = (0..).zip(site.old.accounts());
        let users = accounts.map(|(seed, account)| {
            let imap = site.old.imap(account).unwrap();
            User::new(account.clone(), seed, imap, work, 20)
        });
        let users = users.collect();
        site.put_in_front();
        Scenario { site, users, kills: 0, random: StdRng::seed_from_u64(38) }
    }

    /// Runs `mailrook migrate …` under load. Each victim is killed shortly after the command.
    fn migrate(&mut self, command: &str, victims: &[Victim]) {
        let Scenario { site, users, kills, random } = self;
        let nodes: Vec<Ports> = site.node.info().nodes.iter().map(|it| it.ports).collect();
        let takes_mail = site.software != Software::Courier;
        let count = u32::try_from(users.len()).unwrap();
        let activity = &Activity::default();
        activity.kills.store(*kills, SeqCst);
        thread::scope(|scope| {
            let _stop = Stop(activity);
            for (user, &ports) in users.iter_mut().zip(nodes.iter().cycle()) {
                scope.spawn(move || {
                    while !activity.is_over.load(SeqCst) {
                        let acted = user.act(ports, takes_mail, activity.kills.load(SeqCst));
                        activity.actions.fetch_add(acted.is_ok().into(), SeqCst);
                        thread::sleep(PAUSE_PER_USER * count);
                    }
                });
            }
            for victim in victims {
                activity.wait_for(5 * count);
                site.migrate(&format!("{command} --no-wait"));
                thread::sleep(Duration::from_millis(random.random_range(0..300)));
                site.kill(*victim);
                activity.kills.fetch_add(1, SeqCst);
            }
            site.migrate_until_done(command);
            activity.wait_for(10 * count);
        });
        *kills = activity.kills.load(SeqCst);
    }

    /// Waits until the server at `port` agrees with every ledger. Queued mail and stragglers arrive
    /// late, but a loss or a duplicate stays.
    fn check(&mut self, port: u16) {
        let is_drained = || {
            self.site.run("queue retry --all");
            self.site.json("status")["queue"]["jobs"] == 0
        };
        wait_until(TIMEOUT, "the queue to drain", is_drained).unwrap();
        for user in &mut self.users {
            let mut differences = Ok(Vec::new());
            let agrees = || {
                differences = user.compare(port, self.kills);
                differences.as_ref().is_ok_and(Vec::is_empty)
            };
            if wait_until(TIMEOUT / 3, "the ledger", agrees).is_err() {
                let status = text_of(&self.site.migrate("status"));
                panic!("{differences:#?}\n{status}");
            }
        }
    }

    fn assert_states(&self, state: &str) {
        let status = self.site.json("migrate status");
        let migrations = status["migrations"].as_array().unwrap();
        assert_eq!(migrations.len(), self.users.len());
        assert!(migrations.iter().all(|it| it["state"] == state), "{status}");
    }

    /// Copies, cuts over and rolls back, with these kills in each stage.
    fn run(&mut self, [copy, cutover, rollback]: [&[Victim]; 3]) {
        let (front, old) = (self.site.node.ports().imap, self.site.old.ports().imap);
        // The limit makes it likely that the kills interrupt the first copy.
        self.site.ok("migrate rate 20KB");
        self.migrate("start", copy);
        self.site.ok("migrate rate none");
        self.assert_states("following");

        self.migrate("cutover", cutover);
        self.assert_states("cut-over");
        let first = self.site.old.accounts()[0].clone();
        self.users[0].add_straggler(self.site.old.imap(&first).unwrap());
        self.site.migrate_until_done("start");
        self.check(front);
        assert!(self.users.iter().all(|user| user.inbox_validities() == 1));

        self.migrate("rollback", rollback);
        self.assert_states("rolled-back");
        self.check(front);
        // Courier takes AUTHENTICATE only in TLS.
        if self.site.software != Software::Courier {
            self.check(old);
        }
    }
}

const BOTH: [Victim; 2] = [Victim::Node, Victim::OldServer];

#[test]
#[ignore = "needs --system"]
fn dovecot_migrates_and_rolls_back_despite_kills() {
    Scenario::new(Software::Dovecot, 2, 1).run([&BOTH[1..], &BOTH[..1], &BOTH[1..]]);
}

fn with_many_kills(software: Software, accounts: usize, nodes: u16) {
    let mut scenario = Scenario::new(software, accounts, nodes);
    let victims = BOTH.repeat(3);
    scenario.run([&victims[..]; 3]);
    // After a rollback, the account can be migrated again.
    scenario.migrate("start", &BOTH);
    scenario.migrate("cutover", &BOTH);
    scenario.migrate("finish", &BOTH);
    scenario.assert_states("finished");
    scenario.site.old.kill9().unwrap();
    scenario.check(scenario.site.node.ports().imap);
}

#[test]
#[ignore = "needs --long"]
fn fifty_dovecot_accounts_migrate_into_three_nodes_despite_kills() {
    with_many_kills(Software::Dovecot, 50, 3);
}

#[test]
#[ignore = "needs --long"]
fn cyrus_migrates_despite_kills() {
    with_many_kills(Software::Cyrus, 4, 1);
}

#[test]
#[ignore = "needs --long"]
fn courier_migrates_despite_kills() {
    with_many_kills(Software::Courier, 4, 1);
}

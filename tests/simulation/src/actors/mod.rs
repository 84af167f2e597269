//! Those who act in a run: users, administrators, the operator, and faults.

mod admin;
pub mod chores;
mod failover;
mod faults;
pub mod imap;
pub mod jmap;
pub mod operator;
pub mod pop3;
mod smtp;

use std::{collections::BTreeSet, io, path::Path, thread::sleep, time::Duration};

pub use admin::{ADMIN_ACTIONS, add_account, search, undelete};
pub use faults::{FAULTS, hibernate};
use mailrook_simulated_os::{Chance, now};
use mailrook_tests::client::{Conn, set_patience, set_server, tls_config};
pub use smtp::SIEVE_SCRIPT;

use crate::{
    checker::{AccountId, Circumstance, Fact, Ledger, Moment, Place, Receipt, audit},
    mail::MessageId,
    world::{World, config::CERTIFICATE, program, site::Node},
};

/// Main password of every account.
pub const PASSWORD: &str = "correct horse battery staple";

/// Time for which a client waits for a reply.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(12);

/// Kind of event.
pub struct Action {
    pub name: &'static str,
    /// Relative frequency.
    pub weight: usize,
    pub actor: Actor,
    /// State of the messages that it acts on. Accounts that have such a message are preferred.
    pub acts_on: Option<fn(Place) -> bool>,
    /// Returns a description of what was done. An error is no violation, as faults cause errors.
    pub run: fn(&mut Turn) -> io::Result<String>,
}

/// One who does one thing at a time.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Actor {
    /// The user of an account, or an administrator who works on it.
    User,
    /// A remote server with mail for an account.
    Sender,
    /// The thread that starts all events, so that the next one waits for this one.
    Driver,
}

const fn action(
    name: &'static str,
    weight: usize,
    actor: Actor,
    run: fn(&mut Turn) -> io::Result<String>,
) -> Action {
    Action { name, weight, actor, acts_on: None, run }
}

impl Action {
    const fn on_stored_mail(self) -> Action {
        Action { acts_on: Some(|place| matches!(place, Place::Folder(_))), ..self }
    }

    const fn on_kept_mail(self) -> Action {
        Action { acts_on: Some(|place| matches!(place, Place::Kept(_))), ..self }
    }
}

/// Operations of mail clients and remote servers.
pub static CLIENT_ACTIONS: &[Action] = &[
    action("smtp deliver", 6, Actor::Sender, smtp::deliver),
    action("smtp deliver to the catch-all", 1, Actor::Sender, smtp::deliver_to_unknown),
    action("smtp submit", 1, Actor::User, smtp::submit),
    action("imap read", 3, Actor::User, imap::read),
    action("imap append", 4, Actor::User, imap::append),
    action("imap store", 1, Actor::User, imap::flag).on_stored_mail(),
    action("imap move", 2, Actor::User, imap::move_mail).on_stored_mail(),
    action("imap expunge", 3, Actor::User, imap::expunge).on_stored_mail(),
    action("pop3 read", 1, Actor::User, pop3::read),
    action("pop3 delete", 1, Actor::User, pop3::delete),
    action("jmap read", 1, Actor::User, jmap::read),
    action("jmap schedule or cancel", 3, Actor::User, jmap::schedule_or_cancel),
];

/// The operator looks at `status`, and follows its advice.
pub static OPERATOR_VISIT: Action = action("operator visit", 1, Actor::Driver, operator::visit);

/// One node of a healthy cluster fails, while a client works at another.
pub static FAILOVER: Action = action("failover", 1, Actor::Driver, failover::run);

/// Nothing happens for a while, so that background jobs meet the faults.
pub static IDLE: Action = action("idle", 1, Actor::Driver, faults::idle);

/// All faults end, the operator heals the site, and the checker reads everything.
pub static SETTLE: Action = action("settle", 1, Actor::Driver, audit::settle);

/// An actor's means for one event.
pub struct Turn {
    pub world: &'static World,
    pub chance: Chance,
    /// Node to talk to.
    pub node: Node,
    pub account: AccountId,
    pub moment: Moment,
    pub began: Duration,
    /// Time after which the administrator kills a long command.
    pub kills_after: Option<Duration>,
    /// Nodes that were switched on when the turn began.
    running: Vec<Node>,
}

impl Turn {
    /// Begins a turn, and directs the calling thread's clients to `node`.
    pub fn new(world: &'static World, chance: Chance, node: Node, account: AccountId) -> Turn {
        set_server(node.address());
        set_patience(CLIENT_TIMEOUT);
        let (began, running) = (now(), world.site.running());
        Turn {
            world,
            chance,
            node,
            account,
            moment: Moment::Any,
            began,
            kills_after: None,
            running,
        }
    }

    /// Address of the account.
    pub fn address(&self) -> String {
        self.world.ledger().accounts[self.account].address.clone()
    }

    /// Password of the account's clients.
    pub fn password(&self) -> String {
        self.world.ledger().accounts[self.account].password.clone()
    }

    /// Runs a command on the node, and returns its output.
    pub fn command(&self, arguments: &str) -> io::Result<String> {
        program::run_for(&self.node, arguments, 2 * CLIENT_TIMEOUT).checked()
    }

    /// Like [`Turn::command`], for one of several steps, between which it may be killed.
    pub fn long_command(&self, arguments: &str) -> io::Result<String> {
        let Some(timeout) = self.kills_after else {
            return self.command(arguments);
        };
        // The server may still be working on the last step.
        program::run_for(&self.node, arguments, timeout)
            .checked()
            .inspect_err(|_| sleep(CLIENT_TIMEOUT))
    }

    /// Notes a circumstance.
    pub fn note(&self, circumstance: Circumstance) {
        self.world.ledger().circumstances.insert(circumstance);
    }

    /// Judges the success of a login.
    pub fn logged_in<T>(&self, session: io::Result<T>) -> io::Result<T> {
        session.inspect(|_| self.world.ledger().check_login(self.account, self.began, self.moment))
    }

    /// Makes a request that sets a fact, and notes both the request and its success.
    pub fn change<V: Copy + PartialEq, T>(
        &self,
        fact: impl Fn(&mut Ledger) -> &mut Fact<V>,
        value: V,
        request: impl FnOnce() -> io::Result<T>,
    ) -> io::Result<T> {
        fact(&mut self.world.ledger()).request(value);
        let reply = request()?;
        let receipt = self.receipt();
        fact(&mut self.world.ledger()).acknowledge(receipt);
        Ok(reply)
    }

    /// Like [`Turn::change`], for the places of several messages. Returns a description.
    pub fn place<T>(
        &self,
        places: &[(MessageId, Place)],
        request: impl FnOnce() -> io::Result<T>,
    ) -> io::Result<String> {
        for &(id, place) in places {
            let ledger = &mut *self.world.ledger();
            let hold = ledger.accounts[self.account].has_legal_hold.certain_now(&ledger.history);
            ledger.messages[id.0].is_held |= matches!(place, Place::Kept(_)) && hold == Some(true);
            ledger.messages[id.0].place.request(place);
        }
        let numbers = Vec::from_iter(places.iter().map(|(id, _)| id.0));
        let target = places.first().map_or(String::new(), |(_, place)| format!(" to {place}"));
        let description = format!("messages {numbers:?}{target}");
        request().map_err(|error| io::Error::other(format!("{description}: {error}")))?;
        let receipt = self.receipt();
        for (id, _) in places {
            self.world.ledger().messages[id.0].place.acknowledge(receipt.clone());
        }
        Ok(description)
    }

    fn receipt(&self) -> Receipt {
        let nodes = self.running.iter().copied().chain(self.world.site.running());
        self.world
            .ledger()
            .history
            .receipt(self.began, BTreeSet::from_iter(nodes.map(|node| node.index)))
    }
}

/// Connects to a port of the turn's node.
fn connect_tls(port: u16) -> io::Result<Conn> {
    Conn::connect_tls(port, tls_config(Path::new(CERTIFICATE))?)
}

/// Error of an action that finds nothing to act on.
fn not_applicable() -> io::Error {
    io::Error::other("not applicable")
}

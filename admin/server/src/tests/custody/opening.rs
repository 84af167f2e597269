//! Fixed first operations of a run with clients. Runs take the kinds of clients and the rare
//! situations in turn, so that a few of them reach all. Random operations continue from there.

use super::{
    clients::{Client, ClientMail, OTHER_SENDER, OWN_SENDER},
    history::{
        AUDITOR, Authentication, HostBehaviour, JobChange, Journal, LONG_WAIT, Message,
        MilterVerdict, Operation, Party, REVIEWER, Rule, RuleAction, Scope, Script, ScriptAction,
        Selection, Sender, Stage,
    },
};

const SITUATIONS: usize = 8;

/// Accounts 1 and 2.
const ANN: &str = "ann@a.test";
const BOB: &str = "bob@a.test";

/// Remote addresses.
const REFUSING: &str = "xia@far.test";
const ACCEPTING: &str = "yan@far.test";

/// Aliases for [`REFUSING`]: alone, and with [`ANN`].
const BROKEN: &str = "info@a.test";
const TEAM: &str = "team@a.test";

const VERIFIED: Sender = Sender::Remote(Authentication::SpfPass);

pub fn needs_small_hold_store(turn: usize) -> bool {
    turn % SITUATIONS < 2
}

/// Returns the operations, without message numbers and queue IDs.
pub fn operations(turn: usize) -> Vec<Operation> {
    let account =
        |address: &str| Operation::AddAccount { address: address.to_owned(), is_at_backend: false };
    let client = Client::ALL[turn % Client::ALL.len()];
    let own =
        |author| Sender::Client(ClientMail { envelope: OWN_SENDER, author, ..forged(client) });
    let mut operations = Vec::from(["archive@a.test", ANN, BOB].map(account));
    operations.extend([
        Operation::AddAlias { address: BROKEN.to_owned(), targets: owned(&[REFUSING]) },
        Operation::AddAlias { address: TEAM.to_owned(), targets: owned(&[ANN, REFUSING]) },
        Operation::SetHost(Party::Remote(REFUSING.to_owned()), HostBehaviour::Refuse),
        send(own(OWN_SENDER), &[ANN, ACCEPTING]),
        send(own(OTHER_SENDER), &[ACCEPTING]),
        send(Sender::Client(forged(client)), &[BROKEN, REFUSING]),
    ]);
    operations.extend(match turn % SITUATIONS {
        0 => full_hold_store(Authentication::NoRecords),
        1 => full_hold_store(Authentication::DkimForAuthor),
        2 => late_rejections(),
        3 => forwarded_spam(),
        4 => reviewed_quarantine(),
        5 => shared_scripts(),
        6 => journaled_verdicts(),
        _ => borrowed_names(),
    });
    operations
}

fn full_hold_store(authentication: Authentication) -> Vec<Operation> {
    let mut operations = vec![send(Sender::Remote(authentication), &[BROKEN]); 3];
    operations.extend([
        Operation::Wait(600),
        Operation::Restart { has_runner: true },
        send(VERIFIED, &[TEAM]),
    ]);
    operations
}

fn late_rejections() -> Vec<Operation> {
    vec![
        Operation::SetScript(2, Script { topic: 0, action: ScriptAction::Reject }),
        send(Sender::Remote(Authentication::NoRecords), &[ANN, BOB]),
        Operation::SetForwarding { account: 1, targets: owned(&[BOB]), keeps_copy: false },
        send(VERIFIED, &[ANN]),
    ]
}

fn forwarded_spam() -> Vec<Operation> {
    let spam = ClientMail { is_tagged_as_spam: true, ..forged(Client::Gateway) };
    vec![
        send(Sender::Client(spam), &[TEAM]),
        Operation::AddRule(Rule {
            id: String::new(),
            topic: 0,
            scope: Scope::Site,
            action: RuleAction::Junk,
        }),
        send(VERIFIED, &[TEAM]),
    ]
}

fn reviewed_quarantine() -> Vec<Operation> {
    use JobChange::{Bounce, Delete, Hold, Redirect, Release};
    let redirect = Redirect(Party::Remote(REVIEWER.to_owned()));
    let mut operations = Vec::new();
    for change in [Release, Delete, Bounce, Hold, redirect] {
        let selection = Selection { job: String::new(), recipient: Some(Party::Account(1)) };
        operations.push(scan(VERIFIED, &[ANN, BOB], MilterVerdict::Quarantine));
        operations.push(Operation::ChangeJob(selection, change));
    }
    operations.push(Operation::Wait(LONG_WAIT));
    operations
}

/// Each script runs before those that were set earlier.
fn shared_scripts() -> Vec<Operation> {
    let domain = Scope::Domain("a.test".to_owned());
    let redirect = ScriptAction::Redirect(AUDITOR.to_owned());
    let mut operations = Vec::new();
    for (scope, stage, action) in [
        (Scope::Site, Stage::After, redirect.clone()),
        (domain.clone(), Stage::After, ScriptAction::File),
        (domain, Stage::Before, ScriptAction::Discard),
        (Scope::Site, Stage::Before, redirect),
    ] {
        operations.push(Operation::SetSharedScript(scope, stage, Script { topic: 0, action }));
        operations.push(send(VERIFIED, &[ANN]));
    }
    operations
}

/// Ends by redirecting the quarantined message to a journaled account.
fn journaled_verdicts() -> Vec<Operation> {
    let journal = |account| {
        Operation::AddJournal(Journal {
            scope: Scope::Account(account),
            archive: Party::Account(0),
        })
    };
    let mut operations = vec![journal(1), journal(2)];
    operations.extend(MilterVerdict::ALL.map(|verdict| scan(VERIFIED, &[ANN], verdict)));
    for change in [JobChange::Redirect(Party::Account(2)), JobChange::Release] {
        operations.push(Operation::ChangeJob(Selection::default(), change));
    }
    operations
}

fn borrowed_names() -> Vec<Operation> {
    let user =
        Sender::User { account: 1, envelope: ANN.to_owned(), author: OTHER_SENDER.to_owned() };
    let genuine = ClientMail { names_authorised_host: true, ..forged(Client::Gateway) };
    vec![send(user, &[ACCEPTING]), send(Sender::Client(genuine), &[BROKEN])]
}

fn forged(client: Client) -> ClientMail {
    let victim = Authentication::SpfPass.envelope();
    ClientMail {
        client,
        envelope: victim,
        author: victim,
        names_authorised_host: false,
        is_tagged_as_spam: false,
    }
}

fn send(sender: Sender, recipients: &[&str]) -> Operation {
    scan(sender, recipients, MilterVerdict::Accept)
}

fn scan(sender: Sender, recipients: &[&str], verdict: MilterVerdict) -> Operation {
    Operation::Send(Message {
        number: 0,
        sender,
        recipients: owned(recipients),
        topic: 0,
        declines_bounces: false,
        verdict: Some(verdict),
    })
}

fn owned(addresses: &[&str]) -> Vec<String> {
    addresses.iter().copied().map(str::to_owned).collect()
}

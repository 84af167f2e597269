//! Record of one run: the operations, and what could be observed after each. Imports nothing of
//! Mailrook.

use std::{collections::BTreeSet, fmt};

use super::{clients::ClientMail, content::Mail, site::Site};

/// Seconds in a day.
pub const DAY: u64 = 86_400;

/// Wait in which all held mail that can expire does.
pub const LONG_WAIT: u64 = 31 * DAY;

/// Remote address to which only site and domain scripts redirect.
pub const AUDITOR: &str = "audit@near.test";

/// Remote address to which only administrators redirect.
pub const REVIEWER: &str = "review@desk.test";

/// Identity of an account, in order of creation. Unlike an address, it is never reused.
pub type AccountNumber = usize;

/// Value of a message's `X-Topic` field, which scripts and access rules match.
pub type Topic = u8;

/// Final recipient of mail.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Party {
    /// Account, here or at the back end.
    Account(AccountNumber),
    /// Address at a remote host, or at the back end without an account.
    Remote(String),
}

#[derive(Clone, Debug)]
pub enum Operation {
    Send(Message),
    AddAccount {
        address: String,
        is_at_backend: bool,
    },
    RenameAccount {
        account: AccountNumber,
        to: String,
        keeps_alias: bool,
    },
    RemoveAccount(AccountNumber),
    AddAlias {
        address: String,
        targets: Vec<String>,
    },
    RemoveAlias(String),
    SetCatchAll {
        domain: String,
        target: String,
    },
    AddAliasDomain {
        alias: String,
        domain: String,
    },
    RemoveAliasDomain(String),
    RenameDomain {
        from: String,
        to: String,
    },
    SetForwarding {
        account: AccountNumber,
        targets: Vec<String>,
        keeps_copy: bool,
    },
    SetScript(AccountNumber, Script),
    /// Sets a script of the site or of a domain.
    SetSharedScript(Scope, Stage, Script),
    SetVacation(AccountNumber),
    /// Limits an account to one message, or lifts the limit.
    SetQuota(AccountNumber, bool),
    /// Holds an account's outbound mail, or ends that hold.
    SetSendingHold(AccountNumber, bool),
    AddRule(Rule),
    RemoveRule(Topic),
    AddJournal(Journal),
    SetHost(Party, HostBehaviour),
    ChangeJob(Selection, JobChange),
    /// Lets this many seconds pass, and runs the expiry of held mail.
    Wait(u64),
    /// Replaces the node. Without a runner, mail stays in the queue until the next restart.
    Restart {
        has_runner: bool,
    },
}

#[derive(Clone, Debug)]
pub struct Message {
    pub number: usize,
    pub sender: Sender,
    pub recipients: Vec<String>,
    pub topic: Topic,
    /// True for `NOTIFY=NEVER`.
    pub declines_bounces: bool,
    /// Verdict that the milter gives if it sees the message; `None` at a site without one.
    pub verdict: Option<MilterVerdict>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MilterVerdict {
    Accept,
    Reject,
    Defer,
    Discard,
    Quarantine,
}

#[derive(Clone, Debug)]
pub enum Sender {
    Null,
    Remote(Authentication),
    Client(ClientMail),
    /// Logged-in user. `author` is the address in `From`, for which the user has a grant unless it
    /// is `OTHER_SENDER`.
    User {
        account: AccountNumber,
        envelope: String,
        author: String,
    },
}

/// Results of SPF and DKIM for a remote sender.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Authentication {
    SpfPass,
    /// SPF softfail, and DKIM authenticates a `From` that equals MAIL FROM.
    DkimForSender,
    /// SPF softfail, and DKIM authenticates a `From` that differs from MAIL FROM.
    DkimForAuthor,
    NoRecords,
    SpfFail,
}

/// Sieve script with one action, for the messages of one topic.
#[derive(Clone, Debug)]
pub struct Script {
    pub topic: Topic,
    pub action: ScriptAction,
}

#[derive(Clone, Debug)]
pub enum ScriptAction {
    Discard,
    Reject,
    File,
    /// Files into the shared INBOX of another account, which the script names by this address.
    FileShared(AccountNumber, String),
    Redirect(String),
}

/// Position of a site or domain script, relative to the user's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    Before,
    After,
}

/// Access rule. A topic has at most one, so that precedence plays no part.
#[derive(Clone, Debug)]
pub struct Rule {
    /// ID that the server assigned.
    pub id: String,
    pub topic: Topic,
    pub scope: Scope,
    pub action: RuleAction,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RuleAction {
    Hold,
    Discard,
    Junk,
    Reject,
}

#[derive(Clone, Debug)]
pub struct Journal {
    pub scope: Scope,
    pub archive: Party,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Scope {
    Site,
    Domain(String),
    Account(AccountNumber),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HostBehaviour {
    Accept,
    Defer,
    Refuse,
}

/// Job that a queue command names, or one of its recipients.
#[derive(Clone, Debug, Default)]
pub struct Selection {
    pub job: String,
    pub recipient: Option<Party>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum JobChange {
    Hold,
    Release,
    Retry,
    Delete,
    Bounce,
    Redirect(Party),
}

/// Recipient of a job in the queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueuedCopy {
    pub job: String,
    /// Account if the queue knows the recipient by id; otherwise the address, even a local one.
    pub party: Party,
    pub mail: Mail,
    pub hold: Option<Hold>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hold {
    Rule,
    Undeliverable,
    /// By an administrator or a sending limit.
    Other,
    WithoutReason,
}

/// Operation that the server carried out, and its effects once the queue was idle.
pub struct Step {
    pub operation: Operation,
    /// Store access at which the node was killed, if it was; a new node then took over.
    pub crash_at: Option<u32>,
    /// Seconds since the start of the run, at the operation or at the end of its wait.
    pub clock: u64,
    /// Configuration after the operation.
    pub site: Site,
    /// Recipients for which the message of the operation was acknowledged.
    pub acknowledged: Vec<String>,
    /// Mail that reached a mailbox, a remote host or the back end.
    pub arrivals: Vec<(Party, Mail)>,
    /// Mail that a remote host or the back end refused or deferred.
    pub failures: Vec<(Party, Mail, HostBehaviour)>,
    pub queue: Vec<QueuedCopy>,
}

/// Step of the trace that concerns one address.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TraceLine {
    pub message: usize,
    pub topic: String,
    pub address: String,
    pub text: String,
}

#[derive(Default)]
pub struct History {
    /// True if the site has a client table and a milter.
    pub has_clients: bool,
    /// True if the limit on undeliverable mail is so low that it may be reached.
    pub has_small_hold_store: bool,
    pub steps: Vec<Step>,
    pub trace: BTreeSet<TraceLine>,
    /// Addresses in the final queue that lead to a postmaster without a recipient.
    pub vacant_postmasters: BTreeSet<String>,
}

impl Selection {
    pub fn contains(&self, copy: &QueuedCopy) -> bool {
        self.job == copy.job && self.recipient.as_ref().is_none_or(|to| *to == copy.party)
    }
}

impl MilterVerdict {
    pub const ALL: [MilterVerdict; 5] = [
        MilterVerdict::Accept,
        MilterVerdict::Reject,
        MilterVerdict::Defer,
        MilterVerdict::Discard,
        MilterVerdict::Quarantine,
    ];

    pub fn name(self) -> &'static str {
        match self {
            MilterVerdict::Accept => "accepted by a hook",
            MilterVerdict::Reject => "rejected by a hook",
            MilterVerdict::Defer => "deferred by a hook",
            MilterVerdict::Discard => "discarded by a hook",
            MilterVerdict::Quarantine => "quarantined by a hook",
        }
    }
}

impl Authentication {
    pub const ALL: [Authentication; 5] = [
        Authentication::SpfPass,
        Authentication::DkimForSender,
        Authentication::DkimForAuthor,
        Authentication::NoRecords,
        Authentication::SpfFail,
    ];

    /// Address in MAIL FROM.
    pub fn envelope(self) -> &'static str {
        match self {
            Authentication::SpfPass => "sam@spf.test",
            Authentication::DkimForSender => "sam@dkim.test",
            Authentication::DkimForAuthor => "list@dkim.test",
            Authentication::NoRecords => "sam@plain.test",
            Authentication::SpfFail => "sam@strict.test",
        }
    }
}

impl Sender {
    /// Address in MAIL FROM; empty for the null sender.
    pub fn envelope(&self) -> &str {
        match self {
            Sender::Null => "",
            Sender::Remote(authentication) => authentication.envelope(),
            Sender::Client(mail) => mail.envelope,
            Sender::User { envelope, .. } => envelope,
        }
    }

    /// Address in `From`.
    pub fn author(&self) -> &str {
        match self {
            Sender::Null => Authentication::NoRecords.envelope(),
            Sender::Remote(Authentication::DkimForAuthor) => {
                Authentication::DkimForSender.envelope()
            }
            Sender::Remote(authentication) => authentication.envelope(),
            Sender::Client(mail) => mail.author,
            Sender::User { author, .. } => author,
        }
    }
}

impl fmt::Display for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "small hold store: {}", self.has_small_hold_store)?;
        let mut queue: &[QueuedCopy] = &[];
        for (number, step) in self.steps.iter().enumerate() {
            writeln!(f, "{number:3} day {}: {:?}", step.clock / DAY, step.operation)?;
            if let Operation::AddAccount { .. } = step.operation {
                writeln!(f, "      is Account({})", step.site.accounts_created - 1)?;
            }
            if let Some(at) = step.crash_at {
                writeln!(f, "      crash at store access {at}")?;
            }
            if !step.acknowledged.is_empty() {
                writeln!(f, "      acknowledged for {:?}", step.acknowledged)?;
            }
            for (party, mail, behaviour) in &step.failures {
                writeln!(f, "      {behaviour:?} by {party:?}: {mail}")?;
            }
            for (party, mail) in &step.arrivals {
                writeln!(f, "      arrived at {party:?}: {mail}")?;
            }
            for (change, these, those) in
                [('-', queue, &step.queue[..]), ('+', &step.queue[..], queue)]
            {
                for copy in these.iter().filter(|copy| !those.contains(copy)) {
                    let QueuedCopy { job, party, mail, hold } = copy;
                    writeln!(f, "      queue {change} {job} for {party:?}: {mail}, hold {hold:?}")?;
                }
            }
            queue = &step.queue;
        }
        for TraceLine { message, topic, address, text } in &self.trace {
            writeln!(f, "trace of message {message}: {topic} <{address}> {text}")?;
        }
        Ok(())
    }
}

//! Access rules, and restrictions on the senders of aliases.

use mailrook_directory::former_addresses::FormerAddress;
use mailrook_rules::{
    Action, AliasSenders, Conditions, HeaderPattern, MailboxPattern, Origin, Rule,
};
use mailrook_shared_state::policies;
use mailrook_smtp_proto::SmtpServiceKind;
use mailrook_store_api::{
    AccountDirectory, MailQueue,
    meta::{MetaCommand, PolicyKey, PolicyKind, PolicySubject},
    shard::{DeliveryJobAction, HoldOwner, HoldReason},
};
use mailrook_types::{Address, Domain, ShardId, Timestamp};

use super::{
    custody::{account, targets},
    direct_submission::submission,
    quarantine::limit_quarantine,
    rig::{Client, Rig},
    sieve::script,
    submission::user,
};
use crate::SubmissionRefusal;

const USER1: &str = "user1@example.test";
const USER2: &str = "user2@example.test";
const BOTH: &str = "both@example.test";
/// Alias for `user1` and `x@elsewhere.test`.
const AWAY: &str = "away@example.test";
const SHARD: ShardId = ShardId(1);

fn address(text: &str) -> Address {
    Address::parse(text).unwrap()
}

fn sender(pattern: &str) -> Conditions {
    Conditions { sender: Some(MailboxPattern::parse(pattern).unwrap()), ..Conditions::default() }
}

pub(super) fn subject() -> Conditions {
    Conditions {
        header: Some(HeaderPattern::parse("Subject: offer").unwrap()),
        ..Conditions::default()
    }
}

/// Adds a rule of an account, or of the site.
pub(super) async fn add(rig: &Rig, account: Option<&str>, action: Action, conditions: Conditions) {
    let scope = match account {
        Some(name) => {
            let record = rig.twin.account_by_address(&address(name)).await.unwrap();
            PolicySubject::Account(record.unwrap().id)
        }
        None => PolicySubject::Site,
    };
    add_in(rig, scope, action, conditions).await;
}

async fn add_in(rig: &Rig, scope: PolicySubject, action: Action, conditions: Conditions) {
    put(rig, scope, action, conditions, false).await;
}

async fn enforce(rig: &Rig, action: Action, conditions: Conditions) {
    put(rig, PolicySubject::Site, action, conditions, true).await;
}

async fn put(
    rig: &Rig,
    scope: PolicySubject,
    action: Action,
    conditions: Conditions,
    enforced: bool,
) {
    let rule = Rule {
        id: action.to_string(),
        conditions,
        action,
        expires: None,
        comment: None,
        message: None,
        created: Timestamp::now(),
        enforced,
    };
    let changes = vec![policies::put(rule.key(scope), &rule)];
    policies::change(&rig.twin, changes).await.unwrap().unwrap();
}

async fn restrict_to_members(rig: &Rig, alias: &str) {
    let owner = PolicySubject::Alias(address(alias));
    let senders = AliasSenders { members: true, ..AliasSenders::default() };
    let change = policies::put(PolicyKey::of(PolicyKind::ALIAS_SENDERS, owner), &senders);
    let changed = policies::change(&rig.twin, vec![change]).await;
    changed.unwrap().unwrap();
}

async fn client(rig: &Rig, service: SmtpServiceKind) -> Client {
    let mut client = rig.connect(service);
    client.hello().await;
    client
}

/// Sends an offer with `user1` as its author to recipients that RCPT accepts, and expects `reply`.
async fn offer(client: &mut Client, from: &str, to: &[&str], reply: &str) {
    let rcpts = to.iter().map(|to| format!("C: RCPT TO:<{to}>\nS: 250\n"));
    let rcpts: String = rcpts.collect();
    let text = format!("From: {USER1}\nSubject: An offer\nC:\ntext");
    let script =
        format!("C: MAIL FROM:<{from}>\nS: 250\n{rcpts}C: DATA\nS: 354\n{text}\nC: .\nS: {reply}");
    client.talk(&script).await;
}

async fn rcpt(client: &mut Client, from: &str, to: &str, reply: &str) {
    let script = format!("C: MAIL FROM:<{from}>\nS: 250\nC: RCPT TO:<{to}>\nS: {reply}");
    client.talk(&format!("{script}\nC: RSET\nS: 250")).await;
}

/// Messages in INBOX and in Junk.
async fn counts(rig: &Rig, user: &str) -> (usize, usize) {
    (rig.count(user).await, rig.mail(user, "Junk").await.len())
}

async fn held(rig: &Rig) -> u64 {
    rig.twin.summary(SHARD).await.unwrap().held
}

#[tokio::test]
async fn an_accounts_rule_rejects_only_its_own_mail() {
    let rig = Rig::open().await;
    add(&rig, Some(USER1), Action::Reject, sender("client.test")).await;
    let mut mx = client(&rig, SmtpServiceKind::Mx).await;
    let rejected = "550 5.7.1 access denied (rule reject)";
    for to in [USER1, "Sales+x@example.test"] {
        rcpt(&mut mx, "a@client.test", to, rejected).await;
    }
    offer(&mut mx, "a@client.test", &[BOTH], "250").await;
    assert_eq!(counts(&rig, USER1).await, (0, 1));
    assert_eq!(counts(&rig, USER2).await, (1, 0));
    assert_eq!(rig.jobs().await, 0, "no bounce");
}

#[tokio::test]
async fn recipient_rule_follows_a_rename_and_defers_if_it_cannot_tell() {
    let rig = Rig::open().await;
    let (new, recipient) = ("one@example.test", MailboxPattern::parse(USER1).ok());
    add(&rig, None, Action::Reject, Conditions { recipient, ..sender("client.test") }).await;
    let id = rig.twin.account_by_address(&address(USER1)).await.unwrap().unwrap().id;
    let key = FormerAddress::key(id, &address(USER1));
    let mut record = policies::put(key, &FormerAddress { address: address(USER1) });
    policies::change(&rig.twin, vec![record.clone()]).await.unwrap().unwrap();
    let rename = MetaCommand::RenameAccount { from: address(USER1), to: address(new) };
    rig.twin.command(rename).await.unwrap();

    let mut mx = client(&rig, SmtpServiceKind::Mx).await;
    for to in [new, "One+x@example.test", "sales@example.test"] {
        rcpt(&mut mx, "a@client.test", to, "550 5.7.1").await;
    }
    offer(&mut mx, "a@client.test", &[BOTH], "250").await;
    assert_eq!([counts(&rig, new).await, counts(&rig, USER2).await], [(0, 1), (1, 0)]);

    record.value = Some(b"unreadable".to_vec());
    policies::change(&rig.twin, vec![record]).await.unwrap().unwrap();
    rcpt(&mut mx, "a@client.test", new, "451").await;
}

#[tokio::test]
async fn a_rejection_after_the_data_loses_no_copy() {
    let rig = Rig::open().await;
    add(&rig, None, Action::Reject, subject()).await;
    let mut mx = client(&rig, SmtpServiceKind::Mx).await;
    offer(&mut mx, "a@client.test", &[AWAY, USER2], "550 5.7.1").await;
    add(&rig, Some(USER2), Action::Junk, subject()).await;
    offer(&mut mx, "a@client.test", &[AWAY, USER2], "250").await;
    assert_eq!(counts(&rig, USER1).await, (0, 1));
    assert_eq!(counts(&rig, USER2).await, (0, 1));
    assert_eq!((rig.jobs().await, held(&rig).await), (1, 1));
    assert_eq!(rig.queued().await[0].to(), ["x@elsewhere.test"]);

    let mut lmtp = client(&rig, SmtpServiceKind::Lmtp).await;
    offer(&mut lmtp, "a@client.test", &[USER1, USER2], "550\nS: 250").await;
    assert_eq!(counts(&rig, USER1).await, (0, 1));
    assert_eq!(counts(&rig, USER2).await, (0, 2));
}

#[tokio::test]
async fn held_mail_is_delivered_on_release_and_discarded_mail_never() {
    let rig = Rig::open().await;
    add(&rig, Some(USER1), Action::Hold, sender(USER1)).await;
    add(&rig, Some(USER2), Action::Discard, subject()).await;
    let mut mx = client(&rig, SmtpServiceKind::Mx).await;
    let to = [BOTH, "small@example.test"];
    offer(&mut mx, "a@client.test", &to, "250").await;
    assert_eq!(rig.count("small@example.test").await, 1);
    assert_eq!((rig.count(USER1).await, held(&rig).await), (0, 1));

    let (jobs, _) = rig.twin.list_jobs(SHARD, None, None, 9).await.unwrap();
    let ids = jobs.iter().map(|job| job.id).collect();
    let released = rig.twin.change_jobs(SHARD, ids, DeliveryJobAction::Unhold);
    assert_eq!(released.await.unwrap(), 1);
    rig.run_queue().await;
    assert_eq!(counts(&rig, USER1).await, (1, 0));
    assert_eq!(counts(&rig, USER2).await, (0, 0));
}

/// Recipients of each job, with the owner and detail of its hold.
async fn holds(rig: &Rig) -> Vec<(String, HoldOwner, String)> {
    let mut holds = Vec::new();
    for job in rig.queued().await {
        let hold = job.hold.clone().unwrap();
        assert_eq!(hold.reason, HoldReason::Rule);
        holds.push((job.to().join(" "), hold.owner, hold.detail));
    }
    holds.sort_by(|a, b| a.0.cmp(&b.0));
    holds
}

#[tokio::test]
async fn each_held_copy_names_its_rule_owner_and_account() {
    let rig = Rig::open().await;
    let [own, other] = ["example.test", "other.test"].map(|name| Domain::parse(name).unwrap());
    add(&rig, None, Action::Hold, subject()).await;
    add(&rig, Some(USER1), Action::Hold, sender("client.test")).await;
    let scope = PolicySubject::Domain(other.clone());
    add_in(&rig, scope, Action::Hold, sender("a@")).await;
    let mut mx = client(&rig, SmtpServiceKind::Mx).await;
    // The catch-all of `other.test` is `user2`.
    offer(&mut mx, "a@client.test", &[AWAY, "any@other.test"], "250").await;
    let hold =
        |to: &str, owner, of: Conditions| (to.to_owned(), owner, format!("rule hold ({of})"));
    let expected = [
        hold(USER1, HoldOwner::Domain(own), sender("client.test")),
        hold(USER2, HoldOwner::Domain(other), sender("a@")),
        hold("x@elsewhere.test", HoldOwner::Site, subject()),
    ];
    assert_eq!(holds(&rig).await, expected);
    let ids = [account(&rig, USER1).await, account(&rig, USER2).await];
    assert_eq!(targets(&rig.queued().await), [Some(ids[0]), Some(ids[1]), None]);
}

#[tokio::test]
async fn copy_that_a_domain_and_the_site_hold_belongs_to_the_site() {
    for to in [["any@other.test", USER2], [USER2, "any@other.test"]] {
        let rig = Rig::open().await;
        add(&rig, None, Action::Hold, subject()).await;
        let scope = PolicySubject::Domain(Domain::parse("other.test").unwrap());
        add_in(&rig, scope, Action::Hold, sender("a@")).await;
        let mut mx = client(&rig, SmtpServiceKind::Mx).await;
        offer(&mut mx, "a@client.test", &to, "250").await;
        let detail = format!("rule hold ({})", subject());
        assert_eq!(holds(&rig).await, [(USER2.to_owned(), HoldOwner::Site, detail)]);
    }
}

#[tokio::test]
async fn trace_names_the_rule_of_each_held_or_discarded_copy() {
    let mut rig = Rig::traced().await;
    add(&rig, Some(USER1), Action::Hold, subject()).await;
    let to_domain = Conditions {
        recipient: Some(MailboxPattern::parse("@example.test").unwrap()),
        ..Conditions::default()
    };
    add(&rig, None, Action::Discard, to_domain.clone()).await;
    let mut mx = client(&rig, SmtpServiceKind::Mx).await;
    offer(&mut mx, "a@client.test", &[BOTH], "250").await;
    let steps = rig.steps("a@client.test").await;
    for step in [
        format!("held {USER1}: by rule hold ({})", subject()),
        format!("discarded {USER2}: by rule discard ({to_domain})"),
    ] {
        assert!(steps.contains(&step), "no {step} in {steps:?}");
    }
}

#[tokio::test]
async fn mail_that_cannot_be_held_is_deferred_for_all() {
    let rig = Rig::open().await;
    add(&rig, Some(USER1), Action::Hold, subject()).await;
    rig.abroad.set_reachable(false);
    let mut mx = client(&rig, SmtpServiceKind::Mx).await;
    offer(&mut mx, "a@client.test", &[BOTH], "451").await;
    assert_eq!((rig.count(USER1).await, rig.count(USER2).await), (0, 0));
}

#[tokio::test]
async fn only_rules_for_submitted_mail_apply_to_users() {
    let rig = Rig::open().await;
    add(&rig, None, Action::Reject, sender("example.test")).await;
    let mut own = user(&rig).await;
    offer(&mut own, USER1, &[USER2], "250").await;
    let origin = Origin::Submitted;
    add(&rig, None, Action::Hold, Conditions { origin, ..subject() }).await;
    offer(&mut own, USER1, &["x@far.test"], "250").await;
    assert_eq!((rig.jobs().await, held(&rig).await), (1, 1));
    let conditions = Conditions { origin, ..subject() };
    add(&rig, Some(USER2), Action::Reject, conditions).await;
    offer(&mut own, USER1, &["y@far.test", USER2], "550 5.7.1").await;
    assert_eq!((rig.jobs().await, rig.count(USER2).await), (1, 1));
}

#[tokio::test]
async fn no_other_address_leads_past_a_restricted_alias() {
    let rig = Rig::open().await;
    restrict_to_members(&rig, BOTH).await;
    for command in [
        MetaCommand::AddAlias {
            address: address("outer@example.test"),
            targets: vec![address("Both+x@example.test")],
        },
        MetaCommand::SetCatchAll {
            domain: Domain::parse("other.test").unwrap(),
            target: Some(address(BOTH)),
        },
    ] {
        rig.twin.command(command).await.unwrap();
    }
    let mut mx = client(&rig, SmtpServiceKind::Mx).await;
    let mut member = user(&rig).await;
    for to in ["BOTH@example.test", "both+x@example.test", "outer@example.test", "any@other.test"] {
        // A member's address is only a claim.
        rcpt(&mut mx, USER1, to, "550 5.7.1").await;
        rcpt(&mut member, USER1, to, "250").await;
    }
}

#[tokio::test]
async fn a_direct_submission_obeys_a_restricted_alias() {
    let rig = Rig::open().await;
    let (alias, targets) = ("two@example.test", vec![address(USER2)]);
    let add = MetaCommand::AddAlias { address: address(alias), targets };
    rig.twin.command(add).await.unwrap();
    restrict_to_members(&rig, alias).await;
    let refused = rig.front.submit(submission(&rig, &[alias]).await).await;
    let is_refused = matches!(refused, Err(SubmissionRefusal::Recipients(..)));
    assert!(is_refused, "{refused:?}");
}

#[tokio::test]
async fn an_unproven_member_reaches_nobody_behind_the_alias() {
    let rig = Rig::trusting().await;
    restrict_to_members(&rig, AWAY).await;
    let mut gateway = client(&rig, SmtpServiceKind::Mx).await;
    offer(&mut gateway, "x@elsewhere.test", &[AWAY], "550 5.7.1").await;
    offer(&mut gateway, "x@elsewhere.test", &[AWAY, USER2], "250").await;
    assert_eq!(counts(&rig, USER1).await, (0, 0));
    assert_eq!(rig.count(USER2).await, 1);
    assert_eq!((rig.jobs().await, held(&rig).await), (2, 2));
    let (_, owner, detail) = holds(&rig).await.remove(0);
    assert_eq!(owner, HoldOwner::Domain(address(AWAY).domain));
    assert!(detail.contains(AWAY), "{detail}");
}

#[tokio::test]
async fn unproven_member_behind_an_unlisted_loopback_client_is_deferred() {
    let rig = Rig::trusting().await;
    restrict_to_members(&rig, AWAY).await;
    let mut gateway = rig.connect_to(rig.endpoint(SmtpServiceKind::Mx), "127.0.0.1:1");
    gateway.hello().await;
    offer(&mut gateway, "x@elsewhere.test", &[AWAY], "451 4.7.1").await;
}

#[tokio::test]
async fn a_redirect_reaches_a_restricted_alias_only_for_a_member() {
    let rig = Rig::open().await;
    let alias = "staff@example.test";
    restrict_to_members(&rig, alias).await;
    let mut mx = client(&rig, SmtpServiceKind::Mx).await;
    for (owner, jobs) in [(USER2, 0), (USER1, 1)] {
        script(&rig, owner, &format!("redirect \"{alias}\";")).await;
        mx.message(owner, "Subject: x\nC:\ntext", "250").await;
        assert_eq!(rig.jobs().await, jobs, "{owner}");
    }
}

#[tokio::test]
async fn a_hold_on_an_alias_spares_a_member_who_is_also_named() {
    let rig = Rig::open().await;
    let to_alias = Conditions {
        recipient: Some(MailboxPattern::parse(AWAY).unwrap()),
        origin: Origin::Any,
        ..Conditions::default()
    };
    add(&rig, None, Action::Hold, to_alias).await;
    let to = [AWAY, "x@elsewhere.test", USER1];
    offer(&mut user(&rig).await, USER1, &to, "250").await;
    assert_eq!((rig.jobs().await, held(&rig).await), (1, 0));
    assert_eq!(rig.count(USER1).await, 1);
}

#[tokio::test]
async fn a_message_with_a_held_copy_is_not_refused_for_another() {
    let rig = Rig::open().await;
    add(&rig, Some(USER1), Action::Hold, subject()).await;
    script(&rig, USER2, "reject \"no\";").await;
    let mut mx = client(&rig, SmtpServiceKind::Mx).await;
    let line = "x".repeat(900);
    let text = format!("Subject: An offer\nC:\n{line}\n{line}");
    // The other member of `staff` has no room for the message, and waits in the queue.
    mx.message("staff@example.test", &text, "250").await;
    assert_eq!((rig.jobs().await, held(&rig).await), (2, 1));
    // The copy that the script rejects is held too.
    mx.message(BOTH, &text, "250").await;
    assert_eq!(held(&rig).await, 3);
}

#[tokio::test]
async fn a_permitted_domain_may_be_named_by_an_alias_domain() {
    let rig = Rig::open().await;
    let senders = AliasSenders {
        patterns: vec![MailboxPattern::parse("@old.test").unwrap()],
        ..AliasSenders::default()
    };
    let key = PolicyKey::of(PolicyKind::ALIAS_SENDERS, PolicySubject::Alias(address(BOTH)));
    let changed = policies::change(&rig.twin, vec![policies::put(key, &senders)]).await;
    changed.unwrap().unwrap();
    let mut own = user(&rig).await;
    rcpt(&mut own, USER1, BOTH, "550 5.7.1").await;
    let [alias, primary] = ["old.test", "example.test"].map(|name| Domain::parse(name).unwrap());
    let add_alias = MetaCommand::AddDomainAlias { alias, primary };
    rig.twin.command(add_alias).await.unwrap();
    rcpt(&mut own, USER1, BOTH, "250").await;
}

#[tokio::test]
async fn recipient_and_domain_rules_apply_in_an_alias_domain() {
    let [alias, primary] = ["old.test", "example.test"].map(|name| Domain::parse(name).unwrap());
    let for_recipient = Conditions {
        recipient: Some(MailboxPattern::parse(AWAY).unwrap()),
        ..Conditions::default()
    };
    for (scope, conditions) in [
        (PolicySubject::Site, for_recipient),
        (PolicySubject::Domain(primary.clone()), sender("remote.test")),
    ] {
        let rig = Rig::open().await;
        let (alias, primary) = (alias.clone(), primary.clone());
        let add_alias = MetaCommand::AddDomainAlias { alias, primary };
        rig.twin.command(add_alias).await.unwrap();
        add_in(&rig, scope, Action::Reject, conditions).await;
        let mut remote = client(&rig, SmtpServiceKind::Mx).await;
        rcpt(&mut remote, "a@remote.test", "away@old.test", "550 5.7.1").await;
    }
}

#[tokio::test]
async fn full_quarantine_defers_the_message_before_any_delivery() {
    let rig = Rig::open().await;
    add(&rig, Some(USER2), Action::Hold, subject()).await;
    let mut mx = client(&rig, SmtpServiceKind::Mx).await;
    mx.message(USER2, "Subject: first offer", "250").await;
    for (bytes_max, reply, copies, held) in [(1, "452", 0, 1), (1 << 30, "250", 1, 2)] {
        limit_quarantine(&rig, bytes_max).await;
        mx.message(BOTH, "Subject: second offer", reply).await;
        assert_eq!((rig.count(USER1).await, rig.count(USER2).await), (copies, 0));
        assert_eq!(rig.jobs().await, held);
    }
}

#[tokio::test]
async fn full_quarantine_defers_only_the_held_recipient_where_possible() {
    let rig = Rig::open().await;
    add(&rig, Some(USER2), Action::Hold, subject()).await;
    let mut lmtp = client(&rig, SmtpServiceKind::Lmtp).await;
    offer(&mut lmtp, "a@client.test", &[USER2], "250").await;
    limit_quarantine(&rig, 1).await;
    offer(&mut lmtp, "b@client.test", &[USER1, USER2], "250\nS: 452").await;
    assert_eq!((rig.count(USER1).await, rig.jobs().await), (1, 1));
    add(&rig, Some(USER2), Action::Hold, sender("@client.test")).await;
    let mut mx = client(&rig, SmtpServiceKind::Mx).await;
    rcpt(&mut mx, "a@client.test", USER2, "452").await;
}

#[tokio::test]
async fn junk_rule_holds_the_remote_copy_of_an_alias() {
    let rig = Rig::open().await;
    add(&rig, None, Action::Junk, subject()).await;
    let mut mx = client(&rig, SmtpServiceKind::Mx).await;
    offer(&mut mx, "a@client.test", &[AWAY], "250").await;
    assert_eq!((counts(&rig, USER1).await, held(&rig).await), ((0, 1), 1));
}

#[tokio::test]
async fn enforced_rule_against_a_remote_recipient_covers_aliases_and_scripts() {
    for (origin, action, jobs) in [
        (Origin::Submitted, Action::Reject, 1),
        (Origin::Submitted, Action::Discard, 0),
        (Origin::Inbound, Action::Reject, 1),
        (Origin::Any, Action::Hold, 1),
    ] {
        let rig = Rig::open().await;
        let rule = Rule {
            id: "block".to_owned(),
            conditions: Conditions {
                recipient: Some(MailboxPattern::parse("elsewhere.test").unwrap()),
                origin,
                ..Conditions::default()
            },
            action,
            expires: None,
            comment: None,
            message: None,
            created: Timestamp::now(),
            enforced: true,
        };
        let changes = vec![policies::put(rule.key(PolicySubject::Site), &rule)];
        policies::change(&rig.twin, changes).await.unwrap().unwrap();
        script(&rig, USER2, r#"redirect "y@elsewhere.test"; vacation "away";"#).await;
        let mut mx = client(&rig, SmtpServiceKind::Mx).await;
        mx.talk(&format!(
            "C: MAIL FROM:<z@elsewhere.test>\nS: 250\nC: RCPT TO:<{AWAY}>\nS: 250\n\
             C: RCPT TO:<{USER2}>\nS: 250\nC: DATA\nS: 354\nTo: {USER2}\nC: .\nS: 250"
        ))
        .await;
        let queued = rig.queued().await;
        assert_eq!(queued.len(), jobs, "{origin:?} {action}");
        assert!(queued.iter().all(|job| job.hold.is_some()));
        // The account keeps the message, and gets a notice.
        assert_eq!((rig.count(USER1).await, rig.count(USER2).await), (1, 2));
    }
}

/// Adds a rule that holds the mail that the site's users and devices submit.
pub(super) async fn hold_submitted(rig: &Rig) {
    let conditions = Conditions { origin: Origin::Submitted, ..sender("example.test") };
    add(rig, None, Action::Hold, conditions).await;
}

#[tokio::test]
async fn sender_rule_covers_subaddresses_with_the_sites_delimiter() {
    let rig = Rig::open().await;
    let (name, value) = ("recipient-delimiters".to_owned(), Some(b"-".to_vec()));
    let command = MetaCommand::PutSetting { name, value };
    AccountDirectory::command(&rig.twin, command).await.unwrap();
    add(&rig, None, Action::Reject, sender(USER2)).await;
    let mut mx = client(&rig, SmtpServiceKind::Mx).await;
    rcpt(&mut mx, "user2-x@example.test", USER1, "550").await;
    rcpt(&mut mx, "user2.x@example.test", USER1, "250").await;
    add(&rig, None, Action::Reject, sender("eve@far.test")).await;
    for (author, reply) in [("user2-x@example.test", "550"), ("eve-x@far.test", "250")] {
        mx.message(USER1, &format!("From: {author}\nC:\ntext"), reply).await;
    }
}

#[tokio::test]
async fn script_files_junk_elsewhere_unless_the_rule_is_enforced() {
    let rig = Rig::open().await;
    script(&rig, USER1, r#"fileinto "INBOX";"#).await;
    let mut mx = client(&rig, SmtpServiceKind::Mx).await;
    add(&rig, None, Action::Junk, subject()).await;
    mx.message(USER1, "Subject: offer 1", "250").await;
    assert_eq!(counts(&rig, USER1).await, (1, 0));
    enforce(&rig, Action::Junk, subject()).await;
    mx.message(USER1, "Subject: offer 2", "250").await;
    assert_eq!(counts(&rig, USER1).await, (1, 1));
    // A rejection for only some recipients also ends in Junk.
    let recipient = Some(MailboxPattern::parse(USER1).unwrap());
    enforce(&rig, Action::Reject, Conditions { recipient, ..Conditions::default() }).await;
    mx.message(BOTH, "Subject: other", "250").await;
    assert_eq!(counts(&rig, USER1).await, (1, 2));
}

#[tokio::test]
async fn enforced_rule_keeps_a_queued_copy_in_junk() {
    for (is_enforced, expected) in [(true, (0, 1)), (false, (1, 0))] {
        let (rig, small) = (Rig::open().await, "small@example.test");
        script(&rig, small, r#"fileinto "INBOX";"#).await;
        match is_enforced {
            true => enforce(&rig, Action::Junk, subject()).await,
            false => add(&rig, None, Action::Junk, subject()).await,
        }
        let header = format!("Subject: offer {}", "x".repeat(900));
        let mut mx = client(&rig, SmtpServiceKind::Mx).await;
        mx.message("staff@example.test", &header, "250").await;
        assert_eq!(rig.queued().await[0].to().len(), 1);
        let unlimited = MetaCommand::SetQuota {
            address: Address::parse(small).unwrap(),
            storage_bytes: None,
            messages: None,
        };
        rig.twin.command(unlimited).await.unwrap();
        rig.run_queue().await;
        assert_eq!(counts(&rig, small).await, expected, "{is_enforced}");
    }
}

#[tokio::test]
async fn enforced_junk_stays_enforced_in_the_queue() {
    let rig = Rig::open().await;
    enforce(&rig, Action::Junk, Conditions { origin: Origin::Any, ..subject() }).await;
    let mut user = user(&rig).await;
    user.talk(&format!(
        "C: MAIL FROM:<{USER1}>\nS: 250\nC: RCPT TO:<{USER2}>\nS: 250\nC: DATA\nS: 354\nSubject: offer"
    ))
    .await;
    rig.twin.set_reachable(false);
    user.talk("C: .\nS: 250").await;
    rig.twin.set_reachable(true);
    let origin = rig.queued().await[0].envelope.origin;
    assert!(
        matches!(origin, mailrook_store_api::shard::QueuedMessageOrigin::EnforcedJunk(..)),
        "{origin:?}"
    );
}

#[tokio::test]
async fn enforced_rule_on_an_alias_covers_the_addresses_that_lead_to_it() {
    let rig = Rig::open().await;
    let [outer, mixed] = ["outer@example.test", "mixed@example.test"];
    for (alias, targets) in [(outer, &[AWAY][..]), (mixed, &[outer, USER2])] {
        let targets = targets.iter().map(|to| address(to)).collect();
        let add = MetaCommand::AddAlias { address: address(alias), targets };
        rig.twin.command(add).await.unwrap();
    }
    let recipient = Some(MailboxPattern::parse(AWAY).unwrap());
    let to_alias = Conditions { recipient, ..Conditions::default() };
    let mut mx = client(&rig, SmtpServiceKind::Mx).await;
    add(&rig, None, Action::Reject, to_alias.clone()).await;
    rcpt(&mut mx, "a@client.test", outer, "250").await;
    enforce(&rig, Action::Reject, to_alias).await;
    rcpt(&mut mx, "a@client.test", outer, "550").await;
    rcpt(&mut mx, "a@client.test", USER1, "250").await;
    offer(&mut mx, "a@client.test", &[mixed], "250").await;
    assert_eq!([counts(&rig, USER1).await, counts(&rig, USER2).await], [(0, 1), (1, 0)]);
    assert_eq!(held(&rig).await, 1);
}

//! Journals: one report for each message and journal address, queued before the `250`.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::future::BoxFuture;
use mailrook_directory::domain_controls::DomainSuspension;
use mailrook_hooks::smtp_filter::{
    FilterSession, MessageVerdict, ReceivedMessage, SmtpConnectionInfo, SmtpFilter,
};
use mailrook_sender::is_journal_report;
use mailrook_shared_state::policies;
use mailrook_sharing::delegation::{SendAs, grant_key};
use mailrook_smtp_proto::SmtpServiceKind::{self, Lmtp, Mx};
use mailrook_store_api::{
    AccountDirectory, MailQueue,
    meta::{MetaCommand, NewAccount, PolicyKind, PolicySubject, RENAME_STEP_RECORDS},
    shard::{DeduplicationKey, DeliveryJobInfo, QueuedMessageOrigin},
};
use mailrook_types::{AccountId, Address, Domain, PartContent, ReversePath, ShardId, Timestamp};

use super::{
    outgoing::{OTHER, USER, send},
    queued::Queued,
    rig::{Client, Rig, identified},
    sieve::script,
    submission::user,
};
use crate::{DirectSubmission, Journal, JournalDestination};

const ARCHIVE: &str = "in@archive.test";

fn address(text: &str) -> Address {
    Address::parse(text).unwrap()
}

async fn account(rig: &Rig, name: &str) -> AccountId {
    let record = rig.twin.account_by_address(&address(name)).await;
    record.unwrap().unwrap().id
}

fn domain(name: &str) -> PolicySubject {
    PolicySubject::Domain(Domain::parse(name).unwrap())
}

pub(super) async fn add_journal(rig: &Rig, scope: PolicySubject, to: &str) {
    let destination = match to.ends_with("@archive.test") {
        true => JournalDestination::Remote(address(to)),
        false => JournalDestination::Account(account(rig, to).await),
    };
    let put = policies::put(destination.key(scope), &Journal {});
    let changed = policies::change(&rig.twin, vec![put]).await;
    assert_eq!(changed.unwrap().unwrap(), [true]);
}

async fn journaled_site() -> Rig {
    let rig = Rig::open().await;
    add_journal(&rig, PolicySubject::Site, ARCHIVE).await;
    rig
}

async fn reports(rig: &Rig) -> Vec<Queued> {
    let mut queued = rig.queued().await;
    queued.retain(|job| job.envelope.origin == QueuedMessageOrigin::Journal);
    queued
}

/// Bodies of a report's two parts, as a MIME parser finds them.
fn parts(report: &str) -> [String; 2] {
    let (_, structure) = mailrook_mime::parse_structure(report.as_bytes());
    assert!(matches!(structure.content, PartContent::Multipart(_)));
    [1, 2].map(|number| {
        let part = mailrook_mime::find_part(&structure, &[number]).unwrap();
        report[part.body()].to_owned()
    })
}

/// Sends a stranger's message, without reading the reply.
async fn transmit(rig: &Rig, service: SmtpServiceKind, to: &[&str], text: &str) -> Client {
    let mut client = rig.connect(service);
    client.hello().await;
    let rcpt = |to| format!("C: RCPT TO:<{to}>\nS: 250\n");
    let rcpts: String = to.iter().map(rcpt).collect();
    let script = format!("C: MAIL FROM:<a@client.test>\nS: 250\n{rcpts}C: DATA\nS: 354\n{text}");
    client.talk(&format!("{script}\nC: .")).await;
    client
}

#[tokio::test]
async fn a_report_has_the_whole_envelope_and_the_unchanged_original() {
    let rig = journaled_site().await;
    // Further rules for the same address add no report.
    add_journal(&rig, domain("example.test"), "IN@archive.test").await;
    let sender = PolicySubject::Account(account(&rig, USER).await);
    add_journal(&rig, sender, ARCHIVE).await;
    let header = "From: user1@example.test\r\nTo: Away <AWAY@example.test>\r\nCc: c@one.test\r\n\
                  Bcc: user2@example.test\r\nSubject: =?utf-8?Q?a=0D=0ATo:_x@y.test?=\r\n";
    let mut client = user(&rig).await;
    let to = ["away@example.test", "c@one.test", OTHER];
    send(&mut client, &to, &format!("{header}C:\nt\u{e4}xt")).await;
    client.talk("S: 250").await;

    let reports = reports(&rig).await;
    assert_eq!(reports.len(), 1);
    let (report, envelope) = (&reports[0], &reports[0].envelope);
    assert_eq!((report.from(), envelope.account), ("<>".to_owned(), None));
    assert!(envelope.requirements.eight_bit);
    assert!(envelope.expires > Timestamp::now().saturating_add(Duration::from_secs(1 << 30)));
    let field = "\r\nX-Mailrook-Authenticated-User: user1@example.test\r\n";
    assert!(report.body.contains(field), "{}", report.body);
    let [text, original] = parts(&report.body);
    assert_eq!(original, format!("{header}\r\nt\u{e4}xt\r\n"));
    let mut lines: Vec<&str> = text.lines().collect();
    // The ID is the one that the server has added.
    let id = lines.remove(2).strip_prefix("Message-Id: <").unwrap();
    assert!(rig.mail(OTHER, "INBOX").await[0].0.contains(id));
    assert_eq!(
        lines,
        [
            "Sender: user1@example.test",
            "Subject: a  To: x@y.test",
            "To: user1@example.test, Expanded: away@example.test",
            "To: x@elsewhere.test, Forwarded: away@example.test",
            "Cc: c@one.test",
            "Bcc: user2@example.test",
        ]
    );
}

#[tokio::test]
async fn a_journal_sees_only_the_recipients_in_its_scope() {
    let rig = Rig::open().await;
    add_journal(&rig, domain("other.test"), "other@archive.test").await;
    let scope = PolicySubject::Account(account(&rig, USER).await);
    add_journal(&rig, scope, "user@archive.test").await;
    let to = ["both@example.test", "any@other.test"];
    (transmit(&rig, Mx, &to, "C:\nx").await).talk("S: 250").await;
    (transmit(&rig, Mx, &[OTHER], "C:\nx").await).talk("S: 250").await;
    let mut seen = Vec::new();
    for report in reports(&rig).await {
        let [text, _] = parts(&report.body);
        let recipients: Vec<&str> = text.lines().skip(3).collect();
        seen.push(format!("{}: {}", report.to()[0], recipients.join("; ")));
    }
    seen.sort();
    assert_eq!(
        seen,
        [
            "other@archive.test: Recipient: user2@example.test, Expanded: any@other.test",
            "user@archive.test: Recipient: user1@example.test, Expanded: both@example.test",
        ]
    );
}

#[tokio::test]
async fn a_domains_journal_covers_a_sender_that_its_rename_has_not_moved() {
    let rig = Rig::open().await;
    add_journal(&rig, domain("example.test"), ARCHIVE).await;
    // These fill the first step, which leaves the sender under the old name.
    for number in 0..RENAME_STEP_RECORDS {
        let add = MetaCommand::AddAccount(NewAccount {
            address: address(&format!("a{number}@example.test")),
            credential: None,
            quota_storage_bytes: None,
            quota_messages: None,
        });
        rig.twin.command(add).await.unwrap();
    }
    let [from, to] = ["example.test", "new.test"].map(|name| Domain::parse(name).unwrap());
    let step = rig.twin.command(MetaCommand::RenameDomain { from, to });
    step.await.unwrap();
    let mut client = user(&rig).await;
    send(&mut client, &["c@one.test"], "From: user1@example.test\r\nC:\ntext").await;
    client.talk("S: 250").await;
    assert_eq!(reports(&rig).await.len(), 1);
}

#[tokio::test]
async fn a_recipients_journal_does_not_learn_the_blind_copies() {
    let rig = Rig::open().await;
    add_journal(&rig, domain("other.test"), ARCHIVE).await;
    let text = "From: user1@example.test\r\nBcc: secret@one.test\r\nC:\ntext";
    let mut client = user(&rig).await;
    send(&mut client, &["any@other.test", "secret@one.test"], text).await;
    client.talk("S: 250").await;
    let report = reports(&rig).await.remove(0).body;
    assert!(!report.contains("secret"), "{report}");
    let [_, original] = parts(&report);
    assert_eq!(original, "From: user1@example.test\r\n\r\ntext\r\n");
}

#[tokio::test]
async fn a_retry_adds_no_report_but_a_new_transmission_does() {
    for service in [Mx, Lmtp] {
        let (rig, text) = (journaled_site().await, identified("the same"));
        for _ in 0..2 {
            transmit(&rig, service, &[USER], &text).await.vanish().await;
            assert_eq!((reports(&rig).await.len(), rig.count(USER).await), (1, 1));
        }
        // The same bytes with another envelope, while the first reply is still unconfirmed.
        transmit(&rig, service, &[OTHER], &text).await.vanish().await;
        assert_eq!(reports(&rig).await.len(), 2);
        // The first of these is the retry that sees its reply, and the second is deliberate.
        for expected in [2, 3] {
            let mut client = transmit(&rig, service, &[USER], &text).await;
            client.talk("S: 250\nC: QUIT\nS: 221").await;
            client.vanish().await;
            assert_eq!(reports(&rig).await.len(), expected);
        }
    }
}

#[tokio::test]
async fn a_repeated_jmap_submission_is_journaled_once_and_at_once() {
    let rig = journaled_site().await;
    let submission = DirectSubmission {
        user: rig.twin.login_account(USER).await.unwrap().unwrap(),
        sender: (ReversePath::Address(address(USER)), Vec::new()),
        recipients: vec![(address("a@one.test"), Vec::new())],
        message: Bytes::from(format!("From: {USER}\r\n\r\ntext\r\n")),
        key: DeduplicationKey([1; 32]),
        release_at: Some(Timestamp::now().saturating_add(Duration::from_secs(3600))),
        fence: None,
    };
    rig.front.submit(submission.clone()).await.unwrap();
    let id = rig.front.submit(submission).await.unwrap();
    let reports = reports(&rig).await;
    assert_eq!(reports.len(), 1);
    // Undo send cancels the jobs with the message's own ID.
    assert_eq!(reports[0].envelope.log_id, format!("{id}-j"));
}

#[tokio::test]
async fn mail_is_deferred_while_its_report_cannot_be_queued() {
    let rig = journaled_site().await;
    rig.abroad.set_reachable(false);
    let reply = transmit(&rig, Mx, &[USER], "C:\nx").await.reply().await;
    assert!(reply.starts_with("451 ") && !reply.contains("ournal"), "{reply}");
    assert_eq!(rig.count(USER).await, 0);
}

#[tokio::test]
async fn a_local_journal_gets_what_sieve_discards_and_is_not_journaled_itself() {
    let rig = Rig::open().await;
    add_journal(&rig, PolicySubject::Site, OTHER).await;
    script(&rig, USER, "discard;").await;
    (transmit(&rig, Mx, &[USER], "C:\nx").await).talk("S: 250").await;
    rig.run_queue().await;
    let journal = rig.mail(OTHER, "INBOX").await;
    assert_eq!((rig.count(USER).await, journal.len()), (0, 1));
    assert_eq!(parts(&journal[0].1)[1], "\r\nx\r\n");
}

struct Discarding;

impl SmtpFilter for Discarding {
    fn open_session(&self, _client: &SmtpConnectionInfo) -> Option<Box<dyn FilterSession>> {
        Some(Box::new(Discarding))
    }
}

impl FilterSession for Discarding {
    fn judge_message<'a>(&'a mut self, _: ReceivedMessage<'a>) -> BoxFuture<'a, MessageVerdict> {
        Box::pin(async { MessageVerdict::Discard("test".to_owned()) })
    }
}

#[tokio::test]
async fn mail_that_a_filter_discards_is_journaled() {
    let rig = Rig::open_with_filter(Arc::new(Discarding)).await;
    add_journal(&rig, PolicySubject::Site, ARCHIVE).await;
    (transmit(&rig, Mx, &[USER], "C:\nx").await).talk("S: 250").await;
    assert_eq!((rig.count(USER).await, reports(&rig).await.len()), (0, 1));
}

#[tokio::test]
async fn forged_author_is_refused_even_if_a_filter_discards_the_mail() {
    let rig = Rig::open_with_filter(Arc::new(Discarding)).await;
    add_journal(&rig, PolicySubject::Site, ARCHIVE).await;
    let mut client = user(&rig).await;
    for (author, code, journaled) in [(OTHER, '5', 0), (USER, '2', 1)] {
        let text = format!("From: {author}\r\nC:\ntext");
        send(&mut client, &["x@one.test"], &text).await;
        let reply = client.reply().await;
        assert!(reply.starts_with(code), "{author}: {reply}");
        assert_eq!(reports(&rig).await.len(), journaled);
    }
}

#[tokio::test]
async fn mail_of_a_suspended_domain_is_deferred_even_if_a_filter_discards_it() {
    let rig = Rig::open_with_filter(Arc::new(Discarding)).await;
    add_journal(&rig, PolicySubject::Site, ARCHIVE).await;
    let [alias, target] = ["boss@other.test", USER].map(|text| Address::parse(text).unwrap());
    let change = policies::put(DomainSuspension::key(&alias.domain), &DomainSuspension::default());
    let add = MetaCommand::AddAlias { address: alias, targets: vec![target] };
    rig.twin.command(add).await.unwrap();
    policies::change(&rig.twin, vec![change]).await.unwrap().unwrap();
    let mut client = user(&rig).await;
    send(&mut client, &["x@one.test"], "From: boss@other.test\r\nC:\ntext").await;
    assert_eq!(client.reply().await, "450 4.7.1 the domain other.test is suspended");
    assert_eq!(reports(&rig).await.len(), 0);
}

/// Sends a message unchanged, and returns the reply.
async fn send_chunk(rig: &Rig, message: &str) -> String {
    let mut client = rig.connect(Mx);
    client.hello().await;
    let envelope = format!("C: MAIL FROM:<> BODY=BINARYMIME\nS: 250\nC: RCPT TO:<{USER}>\nS: 250");
    client.talk(&envelope).await;
    let chunk = format!("BDAT {} LAST\r\n{message}", message.len());
    client.send(chunk.as_bytes()).await;
    client.reply().await
}

#[tokio::test]
async fn reports_that_keep_coming_back_are_rejected() {
    let rig = journaled_site().await;
    let mut message = "Subject: x\r\n\r\ntext\r\n".to_owned();
    for _ in 0..3 {
        assert!(send_chunk(&rig, &message).await.starts_with("250"));
        message = reports(&rig).await.pop().unwrap().body;
    }
    assert!(send_chunk(&rig, &message).await.starts_with("554 5.4.6"));
    assert_eq!(reports(&rig).await.len(), 3);
}

#[tokio::test]
async fn a_binary_original_is_encoded() {
    let rig = journaled_site().await;
    let message = format!("Subject: x\r\n\r\n{}\r\n", "a\0b\n".repeat(40));
    assert!(send_chunk(&rig, &message).await.starts_with("250"));
    let report = reports(&rig).await.remove(0).body;
    assert!(!mailrook_mime::requires_binary(report.as_bytes()));
    let (_, encoded) = report.split_once("base64\r\n\r\n").unwrap();
    let (encoded, _) = encoded.split_once("--").unwrap();
    let decoded = mailrook_mime::decode_transfer("base64", encoded.as_bytes());
    assert_eq!(decoded.unwrap(), message.as_bytes());
}

async fn journal_account(rig: &Rig, user: &str, to: &str) {
    add_journal(rig, PolicySubject::Account(account(rig, user).await), to).await;
}

/// Lists each queued report's archive, sender and recipients, sorted.
async fn envelopes(rig: &Rig) -> Vec<String> {
    let mut seen = Vec::new();
    for report in reports(rig).await {
        let [text, _] = parts(&report.body);
        let mut lines: Vec<&str> = text.lines().collect();
        lines.drain(1..3);
        seen.push(format!("{} {}", report.to()[0], lines.join("; ")));
    }
    seen.sort();
    seen
}

#[tokio::test]
async fn redirect_is_reported_to_the_journals_of_its_owner_and_its_target() {
    let rig = Rig::open().await;
    journal_account(&rig, USER, "one@archive.test").await;
    journal_account(&rig, OTHER, "two@archive.test").await;
    script(&rig, USER, &format!("redirect \"{OTHER}\";")).await;
    let mut client = transmit(&rig, Mx, &[USER], "C:\nx").await;
    client.talk("S: 250").await;
    rig.run_queue_up_to_reports().await;
    let forwarded = format!("Sender: a@client.test; Recipient: {OTHER}, Forwarded: {USER}");
    assert_eq!(
        envelopes(&rig).await,
        [
            format!("one@archive.test Sender: a@client.test; Recipient: {USER}"),
            format!("one@archive.test {forwarded}"),
            format!("two@archive.test {forwarded}"),
        ]
    );
    let mut ids = std::collections::HashSet::new();
    for report in reports(&rig).await {
        let id = report.body.lines().find(|it| it.starts_with("Message-ID"));
        assert!(ids.insert(id.unwrap().to_owned()), "{}", report.body);
    }
    assert_eq!(rig.count(OTHER).await, 1);
}

#[tokio::test]
async fn redirect_to_several_domains_gets_one_report() {
    let rig = Rig::open().await;
    journal_account(&rig, USER, ARCHIVE).await;
    let text = r#"redirect :copy "x@one.test"; redirect :copy "y@two.test";"#;
    script(&rig, USER, text).await;
    let mut client = transmit(&rig, Mx, &[USER], "C:\nx").await;
    client.talk("S: 250").await;
    let runner = rig.start_queue();
    let is_reported = async {
        let is_first_attempt = |job: &DeliveryJobInfo| {
            job.attempts == 0 && job.hold.is_none() && !is_journal_report(job)
        };
        loop {
            let listed = rig.twin.list_jobs(ShardId(1), None, None, 99).await;
            if !listed.unwrap().0.iter().any(is_first_attempt) {
                return;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    let waited = tokio::time::timeout(Duration::from_secs(60), is_reported).await;
    waited.unwrap();
    runner.stop(Duration::from_secs(5)).await;
    let mut seen = envelopes(&rig).await;
    seen.retain(|line| line.contains("Forwarded"));
    assert_eq!(seen.len(), 1, "{seen:?}");
    assert!(seen[0].contains("x@one.test") && seen[0].contains("y@two.test"));
}

#[tokio::test]
async fn vacation_reply_is_reported_as_mail_from_its_account() {
    let rig = Rig::open().await;
    journal_account(&rig, OTHER, ARCHIVE).await;
    script(&rig, OTHER, r#"vacation "away";"#).await;
    let mut client = user(&rig).await;
    let text = format!("From: {USER}\r\nTo: {OTHER}\r\nC:\ntext");
    send(&mut client, &[OTHER], &text).await;
    client.talk("S: 250").await;
    rig.run_queue_up_to_reports().await;
    assert_eq!(
        envelopes(&rig).await,
        [
            format!("{ARCHIVE} Sender: <>; Recipient: {USER}"),
            format!("{ARCHIVE} Sender: {USER}; To: {OTHER}"),
        ]
    );
}

#[tokio::test]
async fn bounce_is_reported_to_the_journal_of_its_recipient() {
    let rig = Rig::open().await;
    journal_account(&rig, USER, ARCHIVE).await;
    let mut client = user(&rig).await;
    // The rig's transport refuses remote recipients.
    let text = format!("From: {USER}\r\nC:\ntext");
    send(&mut client, &["x@one.test"], &text).await;
    client.talk("S: 250").await;
    rig.run_queue_up_to_reports().await;
    assert_eq!(
        envelopes(&rig).await,
        [
            format!("{ARCHIVE} Sender: <>; Recipient: {USER}"),
            format!("{ARCHIVE} Sender: {USER}; Bcc: x@one.test"),
        ]
    );
}

#[tokio::test]
async fn success_dsn_is_reported_to_the_journal_of_its_recipient() {
    let rig = Rig::open().await;
    journal_account(&rig, USER, ARCHIVE).await;
    let script = format!(
        "C: MAIL FROM:<{USER}>\nS: 250\nC: RCPT TO:<{OTHER}> NOTIFY=SUCCESS\nS: 250\n\
         C: DATA\nS: 354\nSubject: x\nC: .\nS: 250"
    );
    user(&rig).await.talk(&script).await;
    rig.run_queue_up_to_reports().await;
    assert_eq!(
        envelopes(&rig).await,
        [
            format!("{ARCHIVE} Sender: <>; Recipient: {USER}"),
            format!("{ARCHIVE} Sender: {USER}; Bcc: {OTHER}"),
        ]
    );
    assert_eq!((rig.count(USER).await, rig.count(OTHER).await), (1, 1));
}

#[tokio::test]
async fn delegate_is_reported_by_from_unless_it_names_a_group() {
    let rig = Rig::open().await;
    journal_account(&rig, OTHER, ARCHIVE).await;
    let (alias, group) = ("boss@example.test", "both@example.test");
    let add = MetaCommand::AddAlias { address: address(alias), targets: vec![address(OTHER)] };
    rig.twin.command(add).await.unwrap();
    let delegate = PolicySubject::Account(account(&rig, USER).await);
    for owner in [
        PolicySubject::Account(account(&rig, OTHER).await),
        PolicySubject::Alias(address(alias)),
        PolicySubject::Alias(address(group)),
    ] {
        let put = policies::put(grant_key(PolicyKind::SEND_AS, &owner, &delegate), &SendAs {});
        let changed = policies::change(&rig.twin, vec![put]).await;
        changed.unwrap().unwrap();
    }
    let mut client = user(&rig).await;
    for (from, expected) in [(USER, 0), (group, 0), (OTHER, 1), (alias, 2)] {
        let text = format!("From: Boss <{from}>\r\nC:\ntext");
        send(&mut client, &["x@one.test"], &text).await;
        client.talk("S: 250").await;
        assert_eq!(reports(&rig).await.len(), expected, "{from}");
    }
    // Anyone can forge the field.
    let forged = format!("From: {OTHER}\r\nC:\ntext");
    let mut stranger = transmit(&rig, Mx, &[USER], &forged).await;
    stranger.talk("S: 250").await;
    assert_eq!(reports(&rig).await.len(), 2);
}

#[tokio::test]
async fn archive_that_redirects_its_reports_causes_no_loop() {
    let rig = Rig::open().await;
    add_journal(&rig, PolicySubject::Site, OTHER).await;
    script(&rig, OTHER, &format!("redirect :copy \"{USER}\";")).await;
    let mut client = transmit(&rig, Mx, &[USER], "C:\nx").await;
    client.talk("S: 250").await;
    rig.run_queue().await;
    assert_eq!((rig.count(OTHER).await, rig.count(USER).await), (1, 2));
}

#[tokio::test]
async fn report_stays_queued_for_a_full_rejecting_or_removed_archive() {
    const SMALL: &str = "small@example.test";
    let long = format!("C:\n{}x", "a line that fills the quota\r\n".repeat(50));
    for (archive, cause) in [(SMALL, "full"), (OTHER, "rejects"), (OTHER, "no such user")] {
        let rig = Rig::open().await;
        add_journal(&rig, PolicySubject::Site, archive).await;
        script(&rig, OTHER, r#"reject "no";"#).await;
        let mut client = transmit(&rig, Mx, &[USER], &long).await;
        client.talk("S: 250").await;
        if cause == "no such user" {
            let successor = MetaCommand::AddAccount(NewAccount {
                address: address(OTHER),
                credential: None,
                quota_storage_bytes: None,
                quota_messages: None,
            });
            for command in [MetaCommand::RemoveAccount(address(OTHER)), successor] {
                rig.twin.command(command).await.unwrap();
            }
        }
        rig.run_queue_up_to_reports().await;
        let report = reports(&rig).await.pop().expect(cause);
        let diagnostic = report.recipients[0].last_diagnostic.as_ref().unwrap();
        assert!(diagnostic.contains(cause), "{diagnostic}");
        assert_eq!(rig.count(archive).await, 0);
    }
}

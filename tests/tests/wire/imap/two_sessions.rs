//! Several sessions on one mailbox: each is notified of the others' changes, with correct numbers,
//! at the permitted times.

use crate::imap::{fixture, selected, with_mail};

const SECOND: &str =
    "S2: * OK ...\nC2: l LOGIN <<user>> <<pass>>\nS2~ l OK ...\nC2: s SELECT INBOX\nS2~ s OK ...";

#[test]
fn noop_reports_flag_changes_and_new_mail_from_another_session() {
    let mut script = selected(2);
    script.play(SECOND).play(
        "C2: b1 STORE 1 +FLAGS (\\Flagged)
         S2~ b1 OK ...
         C2- b2 APPEND INBOX {<<size1>>+}\\r\\n<<mail1>>\\r\\n
         S2~ b2 OK ...
         C: a1 NOOP
         S* * 3 EXISTS
         S* * 1 FETCH (~FLAGS (~\\Flagged ...) ...)
         S: a1 OK ...",
    );
}

#[test]
fn store_silent_still_notifies_other_sessions() {
    let mut script = selected(1);
    script.play(SECOND).play(
        "C2: b1 STORE 1 +FLAGS.SILENT (\\Answered)
         S2! * 1 FETCH ...
         S2: b1 OK ...
         C: a1 NOOP
         S* * 1 FETCH (~FLAGS (~\\Answered ...) ...)
         S: a1 OK ...",
    );
}

#[test]
fn expunge_responses_are_withheld_during_fetch_and_store() {
    // RFC 9051 §7.5.1: no EXPUNGE during FETCH, STORE or SEARCH; until then the numbers stay the
    // same.
    let mut script = selected(3);
    script.play(SECOND).play(
        "C2: b1 STORE 1 +FLAGS.SILENT (\\Deleted)
         S2~ b1 OK ...
         C2: b2 EXPUNGE
         S2* * 1 EXPUNGE
         S2: b2 OK ...
         C: a1 FETCH 2:3 UID
         S! * ... EXPUNGE
         S* * 2 FETCH (UID 2)
         S* * 3 FETCH (UID 3)
         S: a1 OK ...
         C: a2 STORE 2 +FLAGS.SILENT (\\Seen)
         S! * ... EXPUNGE
         S: a2 OK ...
         C: a3 NOOP
         S* * 1 EXPUNGE
         S: a3 OK ...
         C: a4 FETCH 1 UID
         S* * 1 FETCH (UID 2)
         S: a4 OK ...",
    );
}

#[test]
fn uid_store_works_after_an_expunge_by_another_session() {
    let mut script = selected(3);
    script.play(SECOND).play(
        "C2: b1 STORE 2 +FLAGS.SILENT (\\Deleted)
         S2~ b1 OK ...
         C2: b2 EXPUNGE
         S2~ b2 OK ...
         C: a1 UID STORE 3 +FLAGS.SILENT (\\Seen)
         S~ a1 OK ...
         C: a2 NOOP
         S~ a2 OK ...
         C: a3 FETCH 1:* UID
         S* * 1 FETCH (UID 1)
         S* * 2 FETCH (UID 3)
         S: a3 OK ...",
    );
}

#[test]
fn idle_pushes_new_mail_flag_changes_and_expunges() {
    // RFC 2177.
    let mut script = selected(2);
    script.play(SECOND).play(
        "C: a1 IDLE
         S: + ...
         C2- b1 APPEND INBOX {<<size1>>+}\\r\\n<<mail1>>\\r\\n
         S2~ b1 OK ...
         S~ * 3 EXISTS
         C2: b2 STORE 2 +FLAGS (\\Deleted)
         S2~ b2 OK ...
         S~ * 2 FETCH (~FLAGS (~\\Deleted ...) ...)
         C2: b3 EXPUNGE
         S2~ b3 OK ...
         S~ * 2 EXPUNGE
         C: DONE
         S~ a1 OK ...",
    );
}

#[test]
fn idle_reports_mail_delivered_over_lmtp() {
    let fixture = fixture();
    let mut script = fixture.imap_in();
    script.play("C: s SELECT INBOX\nS~ s OK ...\nC: a1 IDLE\nS: + ...");
    let mut lmtp = mailrook_tests::client::Smtp::connect_lmtp(fixture.server.ports().lmtp).unwrap();
    let stuffed = mailrook_tests::client::dot_stuffed(mailrook_tests::harness::mail(1).as_bytes());
    lmtp.lmtp_stuffed("a@x.example", &[&fixture.account.user], &stuffed)
        .unwrap()
        .remove(0)
        .expect(250)
        .unwrap();
    script.play("S~ * 1 EXISTS\nC: DONE\nS~ a1 OK ...");
}

#[test]
fn command_other_than_done_during_idle_gets_bad() {
    fixture().imap_in().play(
        "C: a1 IDLE
         S: + ...
         C: NOOP
         S~ a1 BAD ...
         C: a2 NOOP
         S: a2 OK ...",
    );
}

#[test]
fn qresync_session_gets_vanished_instead_of_expunge() {
    let mut script = with_mail(3);
    script
        .play("C: e ENABLE QRESYNC\nS~ e OK ...\nC: s SELECT INBOX\nS~ s OK ...")
        .play(SECOND)
        .play(
            "C2: b1 STORE 2 +FLAGS.SILENT (\\Deleted)
         S2~ b1 OK ...
         C2: b2 EXPUNGE
         S2* * 2 EXPUNGE
         S2: b2 OK ...
         C: a1 NOOP
         S* * VANISHED 2
         S! * ... EXPUNGE
         S: a1 OK ...",
        );
}

#[test]
fn session_on_a_deleted_mailbox_sees_no_mail_of_the_recreated_one() {
    // RFC 2180 §3: a session with the mailbox selected gets an error or is closed, and never sees
    // another mailbox's mail.
    let mut script = fixture().imap_in();
    script
        .play(
            "C: a1 CREATE doomed
             S: a1 OK ...
             C: a2 SELECT doomed
             S~ a2 OK ...",
        )
        .play(SECOND)
        .play(
            "C2: b1 DELETE doomed
             S2~ b1 OK ...
             C2: b2 CREATE doomed
             S2~ b2 OK ...
             C2- b3 APPEND doomed {<<size1>>+}\\r\\n<<mail1>>\\r\\n
             S2~ b3 OK ...
             C2: b4 NOOP
             S2~ b4 OK ...
             C: a3 FETCH 1:* BODY[]
             S! * 1 FETCH ...
             S: ...",
        );
}

#[test]
fn a_read_only_session_sees_changes() {
    let mut script = with_mail(1);
    script.play("C: e EXAMINE INBOX\nS~ e OK ...").play(SECOND).play(
        "C2: b1 STORE 1 +FLAGS (\\Seen)
         S2~ b1 OK ...
         C: a1 NOOP
         S* * 1 FETCH (~FLAGS (~\\Seen ...) ...)
         S: a1 OK ...",
    );
}

#[test]
fn mail_is_recent_only_in_the_first_session_that_selects_it() {
    let mut script = with_mail(2);
    script
        .play(
            "C: a1 STATUS INBOX (RECENT)
             S* * STATUS INBOX (RECENT 2)
             S: a1 OK ...
             C: a2 EXAMINE INBOX
             S* * 2 RECENT
             S: a2 OK ...
             C: a3 SELECT INBOX
             S* * 2 RECENT
             S: a3 OK ...
             C: a4 STORE 1 +FLAGS (\\Seen)
             S* * 1 FETCH (~FLAGS (~\\Seen \\Recent) ...)
             S: a4 OK ...
             C: a5 SEARCH NEW
             S* * SEARCH 2
             S: a5 OK ...",
        )
        .play(SECOND)
        .play("C2: b1 SEARCH OLD\nS2* * SEARCH 1 2\nS2: b1 OK ...");
}

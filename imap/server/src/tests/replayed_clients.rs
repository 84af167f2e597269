//! Commands of real clients, shortened from their source or from public bug reports about other
//! servers. References such as `mjl-/mox#66` are issues on GitHub.

use super::rig::Rig;

/// Runs a script in a selected INBOX of three messages.
async fn replay(script: &str) {
    let rig = Rig::new().await;
    rig.add_mail(&[
        "Subject: david simões\n\nhello\n",
        "Content-Type: text/plain; charset=windows-1251\nContent-Transfer-Encoding: quoted-printable\n\n=E4=E0\n",
        "Content-Transfer-Encoding: x-uuencode\n\nbegin 644 a\n`\nend\n",
    ])
    .await;
    rig.selected().await.play(script).await;
}

/// cyrusimap/cyrus-imapd#2179 and #2410
#[tokio::test]
async fn apple_mail_lists_special_use_mailboxes() {
    replay(
        r#"C: a1 LIST "" "*" RETURN (SPECIAL-USE STATUS (UNSEEN))
           S* * LIST (\Sent) "/" Sent
           S* * STATUS INBOX (UNSEEN 3)
           S: a1 OK ...
           C: a2 LIST "" "%"
           S* * LIST (\HasNoChildren \Sent) "/" Sent
           S: a2 OK ..."#,
    )
    .await;
}

/// stalwartlabs/stalwart#765
#[tokio::test]
async fn apple_mail_pipelines_commands_after_done() {
    replay(
        r#"C: A2 ID ("name" "com.apple.email.maild" "os" "iOS" "os-version" "18.0 (22A3354)")
           S~ A2 OK ...
           C: A3 IDLE
           S: + ...
           C- DONE\r\nA4 NAMESPACE\r\nA5 SELECT "INBOX" (CONDSTORE)\r\n
           S: A3 OK ...
           S~ A4 OK ...
           S~ A5 OK [READ-WRITE] ..."#,
    )
    .await;
}

/// modern-email/defects#29: RFC 7162 §7 requires a positive value.
#[tokio::test]
async fn apple_mail_fetches_changes_since_zero() {
    replay(
        r"C: a1 UID FETCH 1:* (FLAGS) (CHANGEDSINCE 0)
          S* * 1 FETCH (UID 1 ...
          S* * 3 FETCH (UID 3 ...
          S: a1 OK ...",
    )
    .await;
}

/// stalwartlabs/stalwart#1201: after a NO, the message cannot be deleted from the phone.
#[tokio::test]
async fn apple_mail_moves_a_message_that_is_gone() {
    replay(
        r#"C: B41 UID MOVE 475 "Trash"
           S: B41 OK ..."#,
    )
    .await;
}

/// spilled-ink/spilld#3
#[tokio::test]
async fn outlook_lists_level_by_level() {
    replay(
        r#"C: a1 CREATE Work/2026/May
           S: a1 OK ...
           C: a2 LIST "" "%/%"
           S: * LIST (...\HasChildren...) "/" Work/2026
           S: a2 OK ..."#,
    )
    .await;
}

/// K-9's `RealImapFolder`, grommunio/gromox#259, and thunderbird/thunderbird-android#1651, which
/// has UTF-8 in a quoted string without a charset.
#[tokio::test]
async fn k9_synchronizes_and_searches() {
    replay(
        r#"C: 1 UID SEARCH 2:500 NOT DELETED
           S: * SEARCH 2 3
           S: 1 OK ...
           C: 2 UID SEARCH *:*
           S: * SEARCH 3
           S: 2 OK ...
           C: 3 UID FETCH 1 (UID INTERNALDATE RFC822.SIZE BODY.PEEK[HEADER.FIELDS (date subject from)])
           S* Subject: david simões
           S: 3 OK ...
           C: 4 UID FETCH 1 (UID BODY.PEEK[TEXT]<0.32768>)
           S: * 1 FETCH (UID 1 BODY[TEXT]<0> {7}
           S~ 4 OK ...
           C: 5 UID SEARCH OR SUBJECT "david simões" FROM "david simões"
           S: * SEARCH 1
           S: 5 OK ...
           C: 6 EXAMINE "Trash"
           S~ 6 OK ...
           C: 7 SEARCH 1:* UNSEEN NOT DELETED
           S: * SEARCH
           S: 7 OK ..."#,
    )
    .await;
}

/// modern-email/defects#8
#[tokio::test]
async fn fairemail_gets_inbox_in_upper_case() {
    replay(
        r#"C: a1 LIST "" Inbox
           S: * LIST (...) "/" INBOX
           S: a1 OK ..."#,
    )
    .await;
}

/// `ImapFolder` in the Email app of the Android Open Source Project.
#[tokio::test]
async fn android_email_searches_with_literals() {
    replay(
        r"C: 1 UID SEARCH 1:* SINCE 01-Jan-2001
          S: * SEARCH 1 2 3
          S: 1 OK ...
          C: 2 UID SEARCH CHARSET UTF-8 OR FROM {7}
          S: + ...
          C: simões (OR SUBJECT {7}
          S: + ...
          C: simões BODY {7}
          S: + ...
          C: simões)
          S: * SEARCH 1
          S: 2 OK ...",
    )
    .await;
}

/// Delta Chat's `prefetch`. A limit of 0 crashed it (stalwartlabs/stalwart#1292), and a space
/// before a closing parenthesis failed its login (chatmail/core#5513).
#[tokio::test]
async fn delta_chat_prefetches_and_gets_no_zero_quota() {
    replay(
        r#"C: A1 SELECT "INBOX" (CONDSTORE)
           S! ... )...
           S: A1 OK ...
           C: A2 UID FETCH 3:502 (UID INTERNALDATE RFC822.SIZE BODY.PEEK[HEADER.FIELDS (MESSAGE-ID CHAT-VERSION)])
           S: * 3 FETCH (UID 3 ... BODY[HEADER.FIELDS (MESSAGE-ID CHAT-VERSION)] {2}
           S~ A2 OK ...
           C: A3 GETQUOTAROOT "INBOX"
           S: * QUOTAROOT INBOX
           S: A3 OK ..."#,
    )
    .await;
}

/// Roundcube: stalwartlabs/stalwart#2940 and cyrusimap/cyrus-imapd#4567.
#[tokio::test]
async fn binary_keeps_the_charset_and_refuses_unknown_encodings() {
    replay(
        r"C: a1 UID FETCH 2 (BINARY.PEEK[1])
          S: * 2 FETCH (UID 2 BINARY[1] ...{4}
          S~ a1 OK ...
          C: a2 UID FETCH 3 (BINARY.PEEK[1])
          S~ a2 NO [UNKNOWN-CTE] ...",
    )
    .await;
}

/// Roundcube enables QRESYNC after SELECT (cyrusimap/cyrus-imapd#4787), and SOGo expects `*` to
/// cover expunged messages (#6071).
#[tokio::test]
async fn vanished_includes_the_highest_uid() {
    replay(
        r"C: a1 UID MOVE 3 Trash
          S~ a1 OK ...
          C: a2 ENABLE QRESYNC
          S~ a2 OK ...
          C: a3 UID FETCH 1:* (UID) (CHANGEDSINCE 1 VANISHED)
          S* * VANISHED (EARLIER) 3
          S: a3 OK ...",
    )
    .await;
}

/// cyrusimap/cyrus-imapd#1720, and bkaankose/Wino-Mail#692, where THREADID was NIL.
#[tokio::test]
async fn mailkit_gets_esearch_and_thread_ids() {
    replay(
        r#"C: a1 UID SEARCH RETURN () ALL
           S: * ESEARCH (TAG "a1") UID ALL 1:3
           S: a1 OK ...
           C: a2 FETCH 1 (THREADID)
           S: * 1 FETCH (THREADID (...))
           S: a2 OK ..."#,
    )
    .await;
}

/// imapsync/imapsync#387
#[tokio::test]
async fn imapsync_appends_keywords_with_dots() {
    replay(
        r#"C- a1 APPEND Trash (\Seen $X-ME-Annot-2 example.com) "06-Sep-2012 02:43:47 -0400" {3+}\r\n\r\nx\r\n
           S: a1 OK [APPENDUID ..."#,
    )
    .await;
}

/// mattnenterprise/rust-imap#72 and dovecot/imaptest#18.
#[tokio::test]
async fn notify_takes_fetch_items_and_unpaired_events() {
    replay(
        r"C: a1 notify set status (selected (MessageNew (uid body.peek[header.fields (from to subject)]) MessageExpunge))
          S~ a1 OK ...
          C: a2 NOTIFY SET (personal (MessageNew))
          S: a2 OK ...",
    )
    .await;
}

/// emailjs/emailjs-imap-client#78
#[tokio::test]
async fn empty_line_does_not_end_idle() {
    replay(
        r"C- W41 IDLE\r\n\r\n
          S: + ...
          C: DONE
          S: W41 OK ...",
    )
    .await;
}

/// nextcloud/mail#6038
#[tokio::test]
async fn nextcloud_searches_with_a_line_of_40_kilobytes() {
    let uids: Vec<_> = (1..8000).map(|n| (2 * n).to_string()).collect();
    let uids = uids.join(",");
    replay(&format!("C: a1 UID SEARCH UID {uids}\nS: * SEARCH 2")).await;
}

/// icgood/pymap#131, and the connection logs that SwiftMail's documentation quotes.
#[tokio::test]
async fn apple_mail_on_macos_fetches_ranges_and_resynchronizes() {
    replay(
        r#"C: 1.8 ID ("name" "Mac OS X Mail" "os" "Mac OS X" "vendor" "Apple Inc.")
           S~ 1.8 OK ...
           C: 2.8 UID FETCH 1 (BODY.PEEK[1]<2.78> BODY.PEEK[1]<2027.77>)
           S: * 1 FETCH (UID 1 BODY[1]<2> {5}
           S: llo
           S: ...BODY[1]<2027> {0}
           S~ 2.8 OK ...
           C: 3.8 ENABLE QRESYNC
           S~ 3.8 OK ...
           C: 4.8 SELECT INBOX (CONDSTORE)
           S~ 4.8 OK [READ-WRITE] ...
           C: 5.8 UID FETCH 1:918045 (FLAGS UID) (CHANGEDSINCE 1 VANISHED)
           S* * 3 FETCH (MODSEQ (...UID 3)
           S: 5.8 OK ...
           C: 6.8 CHECK
           S: 6.8 OK ..."#,
    )
    .await;
}

/// FairEmail's `BoundaryCallbackMessages` names a charset although RFC 6855 §3 forbids it.
#[tokio::test]
async fn fairemail_searches_with_a_charset_after_utf8_accept() {
    replay(
        r"C: a1 ENABLE UTF8=ACCEPT
          S~ a1 OK ...
          C: a2 SEARCH CHARSET UTF-8 OR FROM {7+}
          C: simões SUBJECT {7+}
          C: simões ALL
          S: * SEARCH 1
          S: a2 OK ...",
    )
    .await;
}

/// foxcpp/maddy#697. REVERSE does not apply to ties (RFC 5256 §3).
#[tokio::test]
async fn snappymail_sorts_undeleted_messages() {
    replay(
        r"C: a1 UID SORT (REVERSE DATE) UTF-8 UNDELETED
          S: * SORT 1 2 3
          S: a1 OK ...",
    )
    .await;
}

/// cyrusimap/cyrus-imapd#809 and #4665, where PREVIEW was NIL.
#[tokio::test]
async fn empty_message_with_invalid_references_has_a_thread_and_a_preview() {
    replay(
        r#"C- a1 APPEND INBOX {55+}\r\nMessage-ID: <a@x>\r\nReferences: <> <@> <a@x> <broken\r\n\r\n\r\n
           S~ a1 OK ...
           C: a2 UID THREAD REFERENCES UTF-8 ALL
           S: * THREAD (1)(2)(3)(4)
           S: a2 OK ...
           C: a3 FETCH 4 (PREVIEW)
           S: * 4 FETCH (PREVIEW "")
           S: a3 OK ..."#,
    )
    .await;
}

/// stalwartlabs/stalwart#2762: without `RIGHTS=` or the right `d`, Roundcube cannot rename folders.
#[tokio::test]
async fn roundcube_gets_current_and_obsolete_rights() {
    replay(
        r"C: a1 CAPABILITY
          S: * CAPABILITY ... RIGHTS=kxte ...
          S: a1 OK ...
          C: a2 MYRIGHTS INBOX
          S: * MYRIGHTS INBOX lrswipkxteacd
          S: a2 OK ...",
    )
    .await;
}

/// cyrusimap/cyrus-imapd#2829 and the-djmaze/snappymail#365. RFC 5464 has no mailbox patterns.
#[tokio::test]
async fn getmetadata_takes_options_in_either_position_but_no_pattern() {
    replay(
        r#"C: a1 GETMETADATA "" (DEPTH 1) ("/private/vendor/mynamespace/v0/foo")
           S: * METADATA "" (/private/vendor/mynamespace/v0/foo NIL)
           S: a1 OK ...
           C: a2 GETMETADATA (DEPTH infinity) "*" ("/shared" "/private")
           S: a2 NO [NONEXISTENT] ...
           C: a3 GETMETADATA (DEPTH infinity) "INBOX" ("/shared" "/private")
           S~ a3 OK ..."#,
    )
    .await;
}

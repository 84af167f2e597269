//! Header listings, which read no bodies of mail that has a summary.

use super::rig::Rig;

/// Fields that Thunderbird, Apple Mail, Outlook Express, K-9 Mail, NeoMutt and Roundcube list.
const CLIENTS: [&str; 6] = [
    "From To Cc Bcc Subject Date Message-ID Priority X-Priority References Newsgroups In-Reply-To \
     Content-Type Reply-To",
    "date subject from to cc message-id in-reply-to references content-type x-priority \
     x-uniform-type-identifier x-universally-unique-identifier list-id list-unsubscribe \
     bimi-indicator bimi-location x-bimi-indicator-hash authentication-results dkim-signature \
     x-spam-status x-spam-flag received-spf X-Forefront-Antispam-Report",
    "References X-Ref X-Priority X-MSMail-Priority Importance X-MSOESRec Newsgroups",
    "date subject from content-type to cc reply-to message-id references in-reply-to \
     X-K9mail-Identity Chat-Version",
    "DATE FROM SENDER SUBJECT TO CC MESSAGE-ID REFERENCES CONTENT-TYPE CONTENT-DESCRIPTION \
     IN-REPLY-TO REPLY-TO LINES LIST-POST LIST-SUBSCRIBE LIST-UNSUBSCRIBE X-LABEL X-ORIGINAL-TO",
    "DATE FROM TO SUBJECT CONTENT-TYPE CC REPLY-TO LIST-POST DISPOSITION-NOTIFICATION-TO X-PRIORITY \
     CONTENT-TRANSFER-ENCODING BCC IN-REPLY-TO MAIL-FOLLOWUP-TO MAIL-REPLY-TO MESSAGE-ID REFERENCES \
     RESENT-BCC RETURN-PATH SENDER X-DRAFT-INFO",
];

/// Unsigned message with the fields of one client, between two that no client lists.
fn message(n: usize) -> String {
    let names = CLIENTS[n % CLIENTS.len()].split(' ');
    let names = names.filter(|name| *name != "dkim-signature");
    let fields = Vec::from_iter(names.map(|name| format!("{name}: value{n}\r\n"))).concat();
    format!("Received: by\r\n\thost\r\n{fields}X-Other: value{n}\r\n\r\ntext\r\n")
}

/// Runs a command, and returns its response and the number of body reads.
async fn run(rig: &Rig, command: &str) -> (Vec<String>, u64) {
    let mut client = rig.selected().await;
    let before = rig.twin.body_reads();
    client.send(format!("a1 {command}\r\n").as_bytes()).await;
    let lines = client.lines_until("a1 ").await;
    assert!(lines.last().unwrap().starts_with("a1 OK"), "{command}");
    (lines, rig.twin.body_reads() - before)
}

#[tokio::test]
async fn listing_1000_new_messages_reads_no_body() {
    let rig = Rig::new().await;
    rig.add_raw((0..1_000).map(message)).await;
    for names in CLIENTS {
        let items = format!("FLAGS RFC822.SIZE BODYSTRUCTURE BODY.PEEK[HEADER.FIELDS ({names})]");
        let (lines, reads) = run(&rig, &format!("UID FETCH 1:* ({items})")).await;
        let listed = lines.iter().filter(|line| line.contains(" FETCH ("));
        assert_eq!((listed.count(), reads), (1_000, 0), "{names}");
    }
}

#[tokio::test]
async fn older_mail_gives_the_same_responses_from_its_body() {
    for (command, needs_body) in [
        ("FETCH 1:* BODY.PEEK[HEADER.FIELDS (To X-Absent)]", false),
        ("FETCH 1:* BODY.PEEK[HEADER.FIELDS (To Date)]<3.20>", false),
        ("FETCH 1:* BODY.PEEK[HEADER.FIELDS (To X-Other)]", true),
        ("FETCH 1:* BODY.PEEK[HEADER.FIELDS.NOT (To)]", true),
        ("FETCH 1:* BODY.PEEK[1.HEADER.FIELDS (To)]", true),
        ("SEARCH HEADER Message-ID value3", false),
        ("SEARCH HEADER X-Absent \"\"", false),
        ("SEARCH HEADER X-Other value3", true),
    ] {
        let (older, newer) = (Rig::new().await, Rig::new().await);
        older.twin.set_detail_format(mailrook_store_memory::DetailFormat::WithoutSummary);
        for rig in [&older, &newer] {
            let odd = [
                " x\nTo : a\0\n\tb\nno colon\nTO: c",
                "To: outer\r\nContent-Type: message/rfc822\r\n\r\nTo: inner\r\n\r\n",
            ];
            rig.add_raw((0..6).map(message).chain(odd.map(String::from))).await;
        }
        let (expected, older_reads) = run(&older, command).await;
        let (lines, reads) = run(&newer, command).await;
        assert_eq!(lines, expected, "{command}");
        assert_eq!((older_reads > 0, reads > 0), (true, needs_body), "{command}");
    }
}

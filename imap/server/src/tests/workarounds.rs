//! Hidden capabilities, and the count of BAD responses.

use std::time::Duration;

use mailrook_config::{HiddenExtension, ImapConfig};

use super::rig::{Door, Rig};

fn hide(rig: &Rig, entries: &[&str]) {
    let entries = entries.iter().copied().map(HiddenExtension::parse_imap);
    rig.context.reload(&ImapConfig {
        hidden_capabilities: entries.map(Result::unwrap).collect(),
        ..ImapConfig::default()
    });
}

async fn advertised(rig: &Rig) -> Vec<String> {
    let mut client = rig.logged_in().await;
    client.send(b"a CAPABILITY\r\n").await;
    let line = client.line().await.unwrap();
    line.split(' ').skip(2).map(str::to_owned).collect()
}

/// Order of commands as reported in <https://github.com/modern-email/defects/issues/49>.
#[tokio::test]
async fn outlook_fetches_by_sequence_number_by_default() {
    let rig = Rig::new().await;
    rig.add_numbered(1).await;
    rig.connect(Door::default())
        .play(
            r#"S: * OK ...
               C: a1 ID ("name" "Microsoft Office 365" "version" "15.20.9160.4")
               S: * ID ...
               S: a1 OK ...
               C: a2 AUTHENTICATE PLAIN AHVzZXIxQGV4YW1wbGUudGVzdABzZWNyZXQ=
               C: a3 CAPABILITY
               S* a2 OK [CAPABILITY ...
               S! ...UIDONLY...
               S: a3 OK ...
               C: a4 ENABLE UIDONLY
               S: * ENABLED
               C: a5 SELECT INBOX
               S~ a5 OK ...
               C: a6 FETCH 1 (UID)
               S: * 1 FETCH (UID 1)
               S: a6 OK ..."#,
        )
        .await;
}

#[tokio::test]
async fn every_optional_capability_can_be_hidden() {
    let rig = Rig::new().await;
    for capability in advertised(&rig).await {
        let name = match capability.as_str() {
            "IMAP4rev1" | "ID" => continue,
            limit if limit.starts_with("APPENDLIMIT=") => "APPENDLIMIT",
            name => name,
        };
        hide(&rig, &[name]);
        assert!(!advertised(&rig).await.contains(&capability), "{name}");
    }
}

#[tokio::test]
async fn hidden_capabilities_and_their_dependents_stay_off() {
    let rig = Rig::with(|settings| settings.progress_interval = Duration::ZERO).await;
    rig.add_numbered(200).await;
    hide(&rig, &["CONDSTORE for Broken", "COMPRESS=DEFLATE", "INPROGRESS", "MOVE", "NOTIFY"]);
    rig.logged_in()
        .await
        .play(
            r#"C: a1 ID ("NAME" "broken")
               S* * CAPABILITY ...
               S! ...QRESYNC...
               S: a1 OK ...
               C: a2 ID NIL
               S~ a2 OK ...
               C: a3 ENABLE CONDSTORE QRESYNC IMAP4rev2 UTF8=ACCEPT
               S: * ENABLED UTF8=ACCEPT
               C: a4 COMPRESS DEFLATE
               S~ a4 NO [CANNOT] ...
               C: a5 NOTIFY SET (SELECTED (MessageNew MessageExpunge))
               S: a5 NO [CANNOT] ...
               C: a6 SELECT INBOX
               C: a7 SEARCH BODY "body 7"
               S! ...INPROGRESS...
               S: a7 OK ..."#,
        )
        .await;
    let mut other = rig.logged_in().await;
    other.play("C: b1 ENABLE QRESYNC\nS: * ENABLED QRESYNC").await;
}

#[tokio::test]
async fn bad_responses_are_counted_by_client() {
    let rig = Rig::new().await;
    rig.logged_in()
        .await
        .play(
            r#"C: a1 XYZZY
               C- a2 ID ("name" {8+}\r\nBro\r\nken)\r\n
               C: a3 XYZZY
               C: a4 FETCH 1 FLAGS
               C- a5 REPLACE 1 INBOX {1+}\r\nx\r\n
               C: a6 SELECT Missing
               S~ a6 NO ..."#,
        )
        .await;
    let counts = rig.context.bad_response_counts();
    assert_eq!((counts["unnamed"], counts["Broken"]), (1, 3));
}

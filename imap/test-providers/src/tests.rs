//! The client against the mocks of Gmail and Microsoft 365.

use std::{sync::Arc, time::Duration};

use mailrook_imap_client::{
    ClientError, FetchItems, ImapClient, Login, NewMessage, StoreMode, TokenSource, all_uids,
};
use mailrook_types::UidSet;

use crate::{APP_PASSWORD, Breakage, CLIENT_ID, MockServer, TENANT, reader::uid_set};

const USER: &str = "alice@example.org";
const ALL_MAIL: &[u8] = b"[Gmail]/Alle Nachrichten";
const BODY: &[u8] = b"Subject: hello\r\n\r\ntext\r\n";

fn uids(text: &str) -> UidSet {
    uid_set(text.as_bytes()).unwrap()
}

fn strings(words: &[&str]) -> Vec<String> {
    words.iter().map(|word| (*word).to_owned()).collect()
}

async fn log_in(server: &MockServer, login: &Login) -> Result<ImapClient, ClientError> {
    let mut client = ImapClient::connect(&server.endpoint()).await?;
    client.login(login).await?;
    Ok(client)
}

#[tokio::test]
async fn gmail_reports_ids_labels_and_their_changes() {
    let gmail = MockServer::gmail().await;
    let (id, archived) = gmail.account(USER, |account| {
        account.add(&["\\Junk"], BODY, &[]);
        let id = account.add(&["INBOX", "\\Sent", "Work/A \"b\""], BODY, &["\\Flagged"]);
        (id, account.add(&[], BODY, &[]))
    });
    let mut client = log_in(&gmail, &Login::password(USER, APP_PASSWORD)).await.unwrap();
    let list = client.list().await.unwrap();
    let all = list.iter().find(|entry| entry.has_attribute("\\All")).unwrap();
    assert!(client.is_gmail() && all.name == ALL_MAIL);
    let before = client.select(ALL_MAIL).await.unwrap();
    assert_eq!(client.uids().await.unwrap(), uids("1:2"));
    let messages = client.fetch_all(&all_uids(), FetchItems::MESSAGE).await.unwrap();
    assert_eq!((messages[0].gmail_id, messages[1].gmail_id), (Some(id), Some(archived)));
    let labels: [&[u8]; 4] = [b"\\Inbox", b"\\Sent", b"\\Starred", b"Work/A \"b\""];
    assert_eq!(messages[0].gmail_labels.as_ref().unwrap(), &labels);
    assert_eq!(messages[0].body.as_deref(), Some(BODY));
    assert_eq!(messages[1].gmail_labels, Some(Vec::new()));

    client.store(&uids("2"), StoreMode::Add, &["\\Answered".to_owned()]).await.unwrap();
    let changed_since = before.highest_modseq;
    let items = FetchItems { changed_since, ..FetchItems::FLAGS };
    let changed = client.fetch_all(&all_uids(), items).await.unwrap();
    assert_eq!((changed.len(), &changed[0].gmail_labels), (1, &Some(Vec::new())));
    assert!(changed[0].modseq > changed_since);

    client.select(b"INBOX").await.unwrap();
    client.expunge(&uids("1")).await.unwrap();
    let count = |folder| gmail.account(USER, |account| account.contents(folder).len());
    assert_eq!((count("INBOX"), count("\\All")), (0, 2));
}

#[tokio::test]
async fn gmail_bandwidth_limit_is_throttling_and_no_wrong_password() {
    let gmail = MockServer::gmail().await;
    gmail.account(USER, |account| [(); 3].map(|()| account.add(&["INBOX"], BODY, &[])));
    gmail.limit_download(Some(BODY.len() as u64 + 1));
    let login = Login::password(USER, APP_PASSWORD);
    let mut client = log_in(&gmail, &login).await.unwrap();
    client.examine(b"INBOX").await.unwrap();
    let mut fetch = client.fetch(&uids("1:3"), FetchItems::MESSAGE).await.unwrap();
    assert!(fetch.next().await.unwrap().is_some());
    for error in [fetch.next().await.unwrap_err(), log_in(&gmail, &login).await.unwrap_err()] {
        assert!(matches!(error, ClientError::Throttled { wait, .. } if wait.as_secs() == 3600));
    }
    assert_eq!(fetch.missing(), uids("2:3"));
}

#[tokio::test]
async fn tokens_are_cached_and_renewed() {
    for (server, for_two_users) in
        [(MockServer::gmail().await, 2), (MockServer::microsoft365().await, 1)]
    {
        let tokens = server.token_source();
        let login = |user: &str| Login::OAuth { user: user.to_owned(), tokens: tokens.clone() };
        for user in [USER, "bob@example.org", USER] {
            server.account(user, |_| ());
            log_in(&server, &login(user)).await.unwrap();
        }
        assert_eq!(server.counters().tokens, for_two_users);

        // A token that ends early closes the session, and the next login replaces it.
        let mut client = log_in(&server, &login(USER)).await.unwrap();
        server.expire_tokens();
        server.set_token_lifetime(Duration::from_secs(200));
        assert!(client.noop().await.unwrap_err().is_temporary());
        log_in(&server, &login(USER)).await.unwrap();
        assert_eq!(server.counters().tokens, for_two_users + 1);

        // A token that is about to expire is not used again.
        log_in(&server, &login(USER)).await.unwrap();
        assert_eq!(server.counters().tokens, for_two_users + 2);

        let unknown = log_in(&server, &login("nobody@example.org")).await;
        assert!(matches!(unknown, Err(ClientError::LoginRefused(_))), "{unknown:?}");
    }
}

#[tokio::test]
async fn wrong_site_credentials_are_named_and_not_quoted() {
    let microsoft = MockServer::microsoft365().await;
    microsoft.account(USER, |_| ());
    let tokens = TokenSource::microsoft(TENANT, CLIENT_ID, "hunter2".into()).unwrap();
    let tokens = Arc::new(tokens.with_token_url(&microsoft.token_url()).unwrap());
    let login = Login::OAuth { user: USER.to_owned(), tokens };
    let Err(ClientError::LoginRefused(text)) = log_in(&microsoft, &login).await else {
        panic!("not refused");
    };
    assert!(text.contains("AADSTS7000215") && !text.contains('\n'), "{text}");
    assert!(!format!("{login:?} {text}").contains("hunter2"));
    let password = log_in(&microsoft, &Login::password(USER, APP_PASSWORD)).await;
    assert!(matches!(password, Err(ClientError::LoginRefused(_))));

    let error =
        TokenSource::google(r#"{"private_key": "hunter2", "client_email": "a"}"#).unwrap_err();
    assert!(error.contains("not an RSA key") && !error.contains("hunter2"), "{error}");
    assert!(TokenSource::microsoft("a/b", CLIENT_ID, "x".into()).is_err());
}

#[tokio::test]
async fn microsoft_throttling_tells_the_time_and_keeps_the_connection() {
    let microsoft = MockServer::microsoft365().await;
    microsoft.account(USER, |account| account.add(&["INBOX"], BODY, &[]));
    let mut client = log_in(&microsoft, &microsoft.login(USER)).await.unwrap();
    microsoft.throttle(1, Duration::from_millis(123));
    client.examine(b"INBOX").await.unwrap();
    let items = FetchItems { size: true, ..FetchItems::MESSAGE };
    let Err(ClientError::Throttled { wait, .. }) = client.fetch_all(&all_uids(), items).await
    else {
        panic!("not throttled");
    };
    assert_eq!(wait, Duration::from_millis(123));
    tokio::time::sleep(wait).await;
    let message = client.fetch_all(&all_uids(), items).await.unwrap().remove(0);
    assert_eq!(message.size, Some(3 * BODY.len() as u64));
    assert_eq!(message.body.as_deref(), Some(BODY));
}

#[tokio::test]
async fn broken_messages_cost_no_others() {
    let microsoft = MockServer::microsoft365().await;
    microsoft.account(USER, |account| {
        let (nil, empty) = (Some(Breakage::Nil), Some(Breakage::Empty));
        for breakage in [nil, empty, Some(Breakage::Refuse), None, Some(Breakage::Disconnect)] {
            let id = account.add(&["INBOX"], BODY, &[]);
            account.change(id, |message| message.breakage = breakage);
        }
    });
    let mut client = log_in(&microsoft, &microsoft.login(USER)).await.unwrap();
    client.examine(b"INBOX").await.unwrap();
    let mut fetch = client.fetch(&uids("1:4"), FetchItems::MESSAGE).await.unwrap();
    for body in [None, Some(&b""[..]), Some(BODY)] {
        assert_eq!(fetch.next().await.unwrap().unwrap().body.as_deref(), body);
    }
    assert!(matches!(fetch.next().await, Err(ClientError::Refused { .. })));
    assert_eq!(fetch.missing(), uids("3"));
    let error = client.fetch_all(&uids("5"), FetchItems::MESSAGE).await.unwrap_err();
    assert!(error.is_temporary() && !client.is_usable());
}

#[tokio::test]
async fn scattered_uids_fit_into_the_lines_that_exchange_accepts() {
    let microsoft = MockServer::microsoft365().await;
    microsoft.account(USER, |_| ());
    let mut client = log_in(&microsoft, &microsoft.login(USER)).await.unwrap();
    let message = NewMessage { body: BODY, flags: &[], date: None };
    client.append_all(b"INBOX", &[message; 40]).await.unwrap();
    client.select(b"INBOX").await.unwrap();
    let odd = (1..20_000).step_by(2).filter_map(mailrook_types::Uid::new).collect();
    client.store(&odd, StoreMode::Add, &strings(&["\\Seen"])).await.unwrap();
    let copied = client.copy(&odd, b"Archive").await.unwrap().unwrap();
    assert_eq!(copied.destination, uids("1:20"));
    let messages = client.fetch_all(&odd, FetchItems::FLAGS).await.unwrap();
    assert_eq!(messages.len(), 20);
    assert!(messages.iter().all(|message| message.flags == Some(strings(&["\\Seen"]))));
}

#[tokio::test]
async fn gmail_admin_scope_is_used_if_it_is_delegated() {
    let gmail = MockServer::gmail().await;
    gmail.account(USER, |_| ());
    for admin_tokens in [0, 1] {
        log_in(&gmail, &gmail.login(USER)).await.unwrap();
        assert_eq!(gmail.counters().admin_tokens, admin_tokens);
        gmail.delegate_admin_scope();
    }
}

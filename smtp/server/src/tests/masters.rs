//! Masters who submit mail as a user.

use base64::{Engine, engine::general_purpose::STANDARD};
use mailrook_config::LoginConfig;
use mailrook_sender::{HoldCause, HoldRecord, SendingHold};
use mailrook_shared_state::policies;
use mailrook_types::{Address, Timestamp};

use super::{
    custody::account,
    outgoing::{OTHER as MASTER, USER, send},
    rig::{Client, Rig},
    submission::{secure, user},
};

/// Server whose users may send two messages an hour.
async fn rig(may_submit: bool) -> Rig {
    let masters = vec![Address::parse(MASTER).unwrap()];
    let smtp_masters = if may_submit { masters.clone() } else { Vec::new() };
    let login = LoginConfig { masters, smtp_masters, ..LoginConfig::default() };
    Rig::with_login(login, |settings| settings.submission.messages_per_hour = 2).await
}

/// Logs in by the authorization identity, and as `user*master`.
async fn log_in(rig: &Rig, reply: &str) -> Vec<Client> {
    let mut clients = Vec::new();
    for names in [format!("{USER}\0{MASTER}"), format!("\0{USER}*{MASTER}")] {
        let mut client = secure(rig).await;
        let response = STANDARD.encode(format!("{names}\0secret"));
        client.talk(&format!("C: AUTH PLAIN {response}\nS: {reply}")).await;
        clients.push(client);
    }
    clients
}

#[tokio::test]
async fn only_a_listed_master_submits_as_a_user() {
    log_in(&rig(false).await, "535 5.7.8").await;
    log_in(&rig(true).await, "235").await;
}

#[tokio::test]
async fn trace_names_the_master() {
    let mut rig = rig(true).await;
    let mut clients = [log_in(&rig, "235").await.remove(0), user(&rig).await];
    for (client, to) in clients.iter_mut().zip(["x@far.test", "y@far.test"]) {
        send(client, &[to], to).await;
        client.talk("S: 250").await;
    }
    let by_master = format!("by administrator {MASTER}, as a master");
    assert!(rig.steps("x@far.test").await[0].contains(&by_master));
    let own = rig.steps("y@far.test").await.concat();
    assert!(own.contains("accepted") && !own.contains("as a master"), "{own}");
}

#[tokio::test]
async fn master_has_the_users_senders_hold_and_limits() {
    let rig = rig(true).await;
    let id = account(&rig, USER).await;
    let hold = SendingHold {
        cause: HoldCause::Manual,
        reason: "stolen password".to_owned(),
        since: Timestamp::now(),
        domain: None,
        administrator: None,
    };
    let put = HoldRecord { hold: Some(hold), released_at: None }.replacing(id, 0);
    policies::change(&rig.twin, vec![put]).await.unwrap().unwrap();
    for (number, mut client) in log_in(&rig, "235").await.into_iter().enumerate() {
        client.talk(&format!("C: MAIL FROM:<{MASTER}>\nS: 553")).await;
        send(&mut client, &["x@far.test"], &format!("text {number}")).await;
        client.talk("S: 250").await;
    }
    let queued = rig.queued().await;
    let jobs = Vec::from_iter(queued.iter().map(|job| (job.envelope.account, job.hold.is_some())));
    assert_eq!(jobs, [(Some(id), true); 2]);
    let over_limit = format!("C: MAIL FROM:<{USER}>\nS: 450 4.7.1 sending limit of 2 messages");
    user(&rig).await.talk(&over_limit).await;
}

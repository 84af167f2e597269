//! Mail to Postfix and from it, signed by one side and verified by the other.

use std::thread;
use std::time::Duration;

use mailrook_tests::client::{Smtp, dot_stuffed};
use mailrook_tests::harness::wait_until;

use crate::outgoing::{DOMAIN, FRONTS, LONG, Shared, letter};

const OTHER: &str = "friend@postfix.example";

#[test]
#[ignore = "needs --system"]
fn mail_to_and_from_postfix_uses_tls_and_passes_dkim() {
    let mut shared = Shared::get();
    let world = shared.world();
    let asked = world.cluster.anyone().unwrap();
    asked.ask(&["domain", "dkim", "create", DOMAIN], "").unwrap();
    let records = world.records_to_publish().unwrap();
    assert!(records.contains("_domainkey"), "{records}");
    world.outside.dns.add(&records).unwrap();
    let trusted = world.cluster.certificate().to_owned();
    let postfix = world.outside.postfix(&trusted).unwrap();

    // From each front end.
    for node in FRONTS {
        let subject = format!("hello from front end {node}");
        world.submit(node, 0, OTHER, &subject).unwrap();
        let mut found = None;
        let mut came = || {
            let mail = postfix.mail().unwrap();
            found = mail.into_iter().find(|mail| mail.contains(&subject));
            found.is_some()
        };
        if let Err(error) = wait_until(LONG, &subject, &mut came) {
            panic!("{error}: {}\n{}", world.queue(), postfix.log_tail());
        }
        let mail = found.unwrap();
        assert!(mail.contains("(using TLSv1.3 with cipher"), "{mail}");
        assert!(mail.contains("dkim=pass"), "{mail}");
        assert!(mail.contains("header.d=example.test"), "{mail}");
        assert!(!mail.contains("dkim=fail"), "{mail}");
    }

    // To the cluster's MX hosts, of which Postfix chooses one.
    let user = world.cluster.accounts()[1].user.clone();
    let message = dot_stuffed(&letter(OTHER, &user, "hello back", 0));
    let send = || Smtp::connect(25)?.send_stuffed(OTHER, &[&user], &message);
    world.outside.space.within(send).unwrap().unwrap();
    let mut found = None;
    let mut came = || {
        // The greylist defers it at first.
        thread::sleep(Duration::from_millis(300));
        postfix.flush().unwrap();
        let inbox = world.mailbox(1, "INBOX").unwrap();
        let is_it = |mail: &String| mail.contains("Subject: hello back");
        found = inbox.into_iter().find(is_it);
        found.is_some()
    };
    if let Err(error) = wait_until(LONG, "the answer", &mut came) {
        panic!("{error}: {}", postfix.log_tail());
    }
    let mail = found.unwrap();
    assert!(mail.contains("with ESMTPS"), "{mail}");
    let results = mail.split("Authentication-Results:").nth(1).unwrap();
    for result in ["spf=pass", "dkim=pass", "dmarc=pass"] {
        assert!(results.contains(result), "{result} is missing: {mail}");
    }
    world.queue_is_empty();
}

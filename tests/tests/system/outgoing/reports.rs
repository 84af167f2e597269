//! Undeliverable mail comes back to its sender, and no report is sent about a report.

use mailrook_tests::outside::Step;

use crate::outgoing::Shared;

#[test]
#[ignore = "needs --system"]
fn remote_550_bounces_to_the_sender_as_a_dsn() {
    let mut shared = Shared::get();
    let world = shared.world();
    let remote = world.outside.remote("refusing.example").unwrap();
    remote.answer(Step::Rcpt, "550 5.1.1 nobody of that name", 1);
    let to = "nobody@refusing.example";
    world.submit(0, 5, to, "lost cause").unwrap();
    let report = world.inbox_has(5, "Subject: lost cause");
    for part in [
        "multipart/report",
        "Final-Recipient: rfc822; nobody@refusing.example",
        "Action: failed",
        "Status: 5.1.1",
        "nobody of that name",
        "Subject: lost cause",
    ] {
        let found = report.to_lowercase().contains(&part.to_lowercase());
        assert!(found, "{part} is missing: {report}");
    }
    world.queue_is_empty();
    assert_eq!(remote.count(), 0);
}

#[test]
#[ignore = "needs --system"]
fn mail_to_a_nonexistent_domain_bounces_immediately() {
    let mut shared = Shared::get();
    let world = shared.world();
    let to = "someone@no-such-domain.example";
    world.submit(1, 5, to, "nowhere").unwrap();
    let report = world.inbox_has(5, to);
    assert!(report.contains("Subject: nowhere"), "{report}");
    world.queue_is_empty();
}

//! Selection of hosts: their order, and cases in which no other one may be tried.

use mailrook_test_dns::SimulatedDnsFault;

use super::*;

fn says(says: &[(&'static str, &'static str)]) -> Manners {
    Manners { says: says.to_vec(), ..Manners::default() }
}

#[tokio::test]
async fn the_first_host_that_talks_gets_the_mail() {
    let mut world = World::new().await;
    // The first one does not listen.
    world.host(2, says(&[("hello", "554 5.7.1 not you")])).await;
    world.host(3, Manners::default()).await;
    assert_eq!(world.send("x\r\n").await, "delivered by mx3.remote.test");
    assert_eq!(world.heard(&["MAIL"]), ["3 MAIL"]);
}

#[tokio::test]
async fn what_a_host_said_is_told() {
    let mut world = World::new().await;
    assert_eq!(
        world.send("x\r\n").await,
        "later: mx1.remote.test: no connection: Connection refused (os error 111) (4.4.1)"
    );
    let busy = ("hello", "421 4.3.2 come again");
    world.host(2, says(&[busy])).await;
    assert_eq!(world.send("x\r\n").await, "later: mx2.remote.test said: 421 4.3.2 come again");
}

#[tokio::test]
async fn domains_without_hosts() {
    let mut world = World::new().await;
    world.dns.add_records(
        "null.test MX 0 .
         own.test MX 10 mx.example.test
         mx.example.test A 127.0.0.9
         implicit.test A 127.0.0.1",
    );
    // Only the port of SMTP can lead back to this machine.
    let port = world.port;
    let with_port = |world: &mut World, port| {
        let route = world.settings.routes.default.as_mut().unwrap();
        route.route.port = port;
    };
    with_port(&mut world, 25);
    let transport = world.courier();
    for (name, expected) in
        [("null.test", "5.1.10"), ("nothing.test", "5.1.2"), ("own.test", "5.4.6")]
    {
        match transport.open(&domain(name)).await {
            Err(UnreachableDestination::Permanent(told)) => {
                assert_eq!(told.status, expected, "{told}")
            }
            Err(other) => panic!("{name}: {other:?}"),
            Ok(_) => panic!("{name} has a host"),
        }
    }
    with_port(&mut world, port);
    world.host(1, Manners::default()).await;
    let mut connection = world.courier().open(&domain("implicit.test")).await.unwrap();
    let sent = send(&mut connection, "x\r\n", TransportRequirements::default()).await;
    assert_eq!(sent, "delivered by implicit.test");
}

#[tokio::test]
async fn a_route_that_leads_nowhere_sends_no_mail_back() {
    let mut world = World::new().await;
    let typo = DnsName::parse("smtp.nothing.test").unwrap();
    for to in [MailRouteTarget::Host(typo.clone()), MailRouteTarget::Domain(typo)] {
        world.settings.routes.default.as_mut().unwrap().route.target = to;
        let sent = world.send("x\r\n").await;
        assert!(sent.starts_with("later: ") && sent.ends_with("(4.3.5)"), "{sent}");
    }
}

#[tokio::test]
async fn a_smart_host_in_an_internal_zone_gets_the_mail() {
    let mut world = World::new().await;
    world.host(1, Manners::default()).await;
    let name = "relay.corp.lan";
    world.dns.add_records("relay.corp.lan A 127.0.0.1");
    world.dns.set_fault(name, Some(SimulatedDnsFault::Bogus));
    let host = MailRouteTarget::Host(DnsName::parse(name).unwrap());
    world.settings.routes.default.as_mut().unwrap().route.target = host;
    assert_eq!(world.send("x\r\n").await, "delivered by relay.corp.lan");
}

#[tokio::test]
async fn a_message_that_is_put_off_is_shown_to_one_more_host() {
    let mut world = World::new().await;
    let later = [("RCPT", "451 4.7.1 greylisted")];
    for number in 1..=2 {
        world.host(number, says(&later)).await;
    }
    world.host(3, Manners::default()).await;
    assert_eq!(world.send("x\r\n").await, "deferred: mx2.remote.test said: 451 4.7.1 greylisted");
    assert_eq!(world.heard(&["MAIL"]), ["1 MAIL", "2 MAIL"]);
    // A permanent refusal is final.
    let mut world = World::new().await;
    world.host(1, says(&[("RCPT", "550 5.1.1 nobody")])).await;
    world.host(2, Manners::default()).await;
    assert_eq!(world.send("x\r\n").await, "refused: mx1.remote.test said: 550 5.1.1 nobody");
    assert_eq!(world.heard(&["MAIL"]), ["1 MAIL"]);
}

/// Trying another host would send the message twice: the first one may have it.
#[tokio::test]
async fn what_a_host_may_have_no_other_gets() {
    for verdict in ["hang up", "451 4.3.0 no room", "421 4.3.2 going down"] {
        let mut world = World::new().await;
        world.host(1, says(&[(".", verdict)])).await;
        world.host(2, Manners::default()).await;
        let sent = world.send("x\r\n").await;
        match verdict {
            "hang up" => {
                assert!(sent.contains("the message may have been delivered"), "{sent}");
                assert_eq!(world.heard(&["."]), ["1 ."]);
            }
            // This reply means that it does not have it.
            _ => assert_eq!(sent, "delivered by mx2.remote.test"),
        }
    }
}

#[tokio::test]
async fn a_host_that_goes_down_amid_is_left_for_the_next() {
    let mut world = World::new().await;
    world.host(1, says(&[("MAIL", "421 4.3.2 going down")])).await;
    world.host(2, Manners::default()).await;
    let mut connection = world.way().await.unwrap();
    for _ in 0..2 {
        let sent = send(&mut connection, "x\r\n", TransportRequirements::default()).await;
        assert_eq!(sent, "delivered by mx2.remote.test");
    }
    assert_eq!(world.heard(&["EHLO", "."]), ["1 EHLO", "2 EHLO", "2 .", "2 ."]);
    connection.close().await;
    assert_eq!(world.heard(&["QUIT"]), ["2 QUIT"]);
}

#[tokio::test]
async fn a_connection_that_was_closed_between_messages_is_made_anew() {
    let mut world = World::new().await;
    world.host(1, says(&[("MAIL", "250 ok"), ("MAIL", "hang up")])).await;
    let mut connection = world.way().await.unwrap();
    for _ in 0..2 {
        let sent = send(&mut connection, "x\r\n", TransportRequirements::default()).await;
        assert_eq!(sent, "delivered by mx1.remote.test");
        assert!(connection.is_open());
    }
    assert_eq!(world.heard(&["EHLO", "."]), ["1 EHLO", "1 .", "1 EHLO", "1 ."]);
}

/// Limits the cost of a domain with many hosts that accept no mail.
#[tokio::test]
async fn not_every_host_is_tried() {
    let mut world = World::new().await;
    for number in 1..=12 {
        let name = format!("mx{number}.many.test");
        world.dns.add_records(&format!("many.test MX {number} {name}\n{name} A 127.0.0.{number}"));
        let refuses = says(&[("hello", "554 5.7.1 not you")]);
        world.host(number, refuses).await;
    }
    assert!(world.courier().open(&domain("many.test")).await.is_err());
    assert_eq!(world.heard(&["hello"]).len(), settings::ADDRESSES_TRIED_MAX);
}

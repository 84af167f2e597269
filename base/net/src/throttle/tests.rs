use super::*;

fn ip(n: u32) -> IpAddr {
    IpAddr::from(n.to_be_bytes())
}

fn at(address: IpAddr) -> LoginAttemptFacts {
    LoginAttemptFacts::at(address)
}

fn user(name: &str) -> LoginNameHash {
    LoginNameHash::from_name(name)
}

fn seconds(throttle: &LoginThrottle, attempt: LoginAttemptFacts) -> u64 {
    throttle.delay(attempt).as_secs()
}

#[test]
fn doubles_up_to_its_maximum_and_forgets() {
    let throttle = LoginThrottle::new(LoginThrottleSettings::default());
    let now = Instant::now();
    let mut delays = vec![];
    for _ in 0..12 {
        throttle.record_failure_at(at(ip(1)), now);
        delays.push(throttle.delay_at(at(ip(1)), now).as_secs());
    }
    assert_eq!(delays, [0, 0, 0, 0, 0, 1, 2, 4, 8, 16, 20, 20]);
    assert_eq!(throttle.delay_at(at(ip(2)), now), Duration::ZERO);
    let later = now + Duration::from_secs(600);
    assert_eq!(throttle.delay_at(at(ip(1)), later), Duration::ZERO);
    throttle.record_failure_at(at(ip(1)), later);
    assert_eq!(throttle.delay_at(at(ip(1)), later), Duration::ZERO);
}

#[test]
fn an_own_account_pays_for_no_guesses_at_others() {
    let throttle = LoginThrottle::new(LoginThrottleSettings::default());
    let own = at(ip(1)).with_account(user("own"));
    for _ in 0..20 {
        throttle.record_failure(own);
        throttle.record_success(own);
    }
    assert_eq!(seconds(&throttle, at(ip(1))), 0);
    for n in 0..8 {
        throttle.record_failure(at(ip(1)).with_account(user(&format!("other{n}"))));
        throttle.record_success(own);
    }
    assert_eq!(seconds(&throttle, at(ip(1))), 4);
}

#[test]
fn who_has_logged_in_there_pays_for_nobody_else() {
    let throttle = LoginThrottle::new(LoginThrottleSettings::default());
    let office = at(ip(1));
    let [known, guest, guessed] =
        ["known", "guest", "guessed"].map(|name| office.with_account(user(name)));
    throttle.record_success(known);
    throttle.record_success(guessed);
    for _ in 0..12 {
        throttle.record_failure(guessed);
    }
    assert_eq!(seconds(&throttle, known), 0);
    assert_eq!(seconds(&throttle, guest), 20);
    // The user whose password is guessed at waits there, until the right password has come.
    assert_eq!(seconds(&throttle, guessed), 20);
    throttle.record_success(guessed);
    for attempt in [known, guest, guessed] {
        assert_eq!(seconds(&throttle, attempt), 0);
    }
}

#[test]
fn one_wrong_password_is_one_mistake() {
    let throttle = LoginThrottle::new(LoginThrottleSettings::default());
    let phone = at(ip(1)).with_account(user("u")).with_secret([1; 16]);
    for _ in 0..12 {
        throttle.record_failure(phone);
    }
    // The client that sends it waits, and no other, whichever user it names.
    assert_eq!(seconds(&throttle, phone), 20);
    for other in [phone.with_secret([2; 16]), phone.with_account(user("v")), at(ip(1))] {
        assert_eq!(seconds(&throttle, other), 0);
    }
    // Once it is right, it was no mistake.
    throttle.record_success(phone);
    assert_eq!(seconds(&throttle, phone), 0);
    for secret in 0..6 {
        throttle.record_failure(phone.with_secret([secret; 16]));
    }
    assert_eq!(seconds(&throttle, at(ip(1))), 1);
}

#[test]
fn a_trusted_network_is_held_to_each_user_alone() {
    let throttle = LoginThrottle::new(LoginThrottleSettings::default());
    let webmail = at(ip(0x0a00_0001));
    let guessed = webmail.with_account(user("guessed"));
    let new = webmail.with_account(user("new"));
    let guess = || (0..21).for_each(|_| throttle.record_failure(guessed));
    guess();
    assert_eq!(seconds(&throttle, new), 20);
    throttle.record_success(guessed);

    throttle.set_trusted_networks(vec!["10.0.0.0/24".parse().unwrap()]);
    guess();
    assert_eq!((seconds(&throttle, webmail), seconds(&throttle, new)), (0, 0));
    assert_eq!(seconds(&throttle, guessed), 1);
    // Such guesses count elsewhere, as any others.
    assert_eq!(seconds(&throttle, at(ip(7)).with_account(user("guessed"))), 1);
    throttle.record_success(guessed);
    assert_eq!(seconds(&throttle, guessed), 0);
}

#[test]
fn a_user_under_attack_from_everywhere_is_slowed_and_not_locked_out() {
    let throttle = LoginThrottle::new(LoginThrottleSettings::default());
    let (name, home) = (user("U@a.test"), ip(0x0a00_0001));
    throttle.record_success(at(home).with_account(user("u@A.test")));
    for n in 0..22 {
        throttle.record_failure(at(ip(n << 16)).with_account(name));
    }
    let stranger = at(ip(99 << 16));
    assert_eq!(seconds(&throttle, stranger.with_account(name)), 2);
    assert_eq!(seconds(&throttle, stranger.with_account(user("v"))), 0);
    // Neither the owner waits, nor a neighbour.
    assert_eq!(seconds(&throttle, at(home).with_account(name)), 0);
    assert_eq!(seconds(&throttle, at(ip(0x0a00_0002)).with_account(name)), 0);
    assert_eq!(throttle.take_attacked_accounts(), [name]);
    assert!(throttle.take_attacked_accounts().is_empty());
}

#[test]
fn where_nobody_is_known_to_have_been_is_looked_up_for_who_waits() {
    let throttle = LoginThrottle::new(LoginThrottleSettings::default());
    let office = at(ip(0x0a00_0001));
    let attempt = office.with_account(user("u"));
    assert_eq!(seconds(&throttle, attempt), 0);
    assert!(throttle.take_location_queries().is_empty());
    for _ in 0..7 {
        throttle.record_failure(office);
    }
    assert_eq!(seconds(&throttle, attempt), 2);
    let sought: Vec<_> = throttle.take_location_queries().into_iter().collect();
    assert_eq!(sought, [(user("u"), ip(0x0a00_0000))]);
    let mut found = LoginThrottleUpdate::default();
    found.add_location(sought[0].0, sought[0].1);
    throttle.apply_update(&found);
    assert_eq!(seconds(&throttle, attempt), 0);
    assert!(throttle.take_location_queries().is_empty());
}

#[test]
fn what_one_process_sees_another_knows() {
    let [first, second] = [0, 1].map(|_| LoginThrottle::new(LoginThrottleSettings::default()));
    let (name, other) = (user("u"), user("v"));
    for _ in 0..6 {
        first.record_failure(at(ip(1)));
    }
    first.record_failure(at(ip(1)).with_account(other));
    first.record_success(at(ip(1)).with_account(other));
    for n in 0..21 {
        first.record_failure(at(ip(n << 16)).with_account(name));
    }
    // The locations are in the update, too.
    first.record_success(at(ip(7)).with_account(name));
    for _ in 0..7 {
        first.record_failure(at(ip(8)).with_account(name));
    }
    let update = first.take_update();
    assert!(first.take_update().is_empty() && !update.is_empty());
    second.apply_update(&update);
    for throttle in [&first, &second] {
        assert_eq!(seconds(throttle, at(ip(1))), 1);
        assert_eq!(seconds(throttle, at(ip(99 << 16)).with_account(name)), 20);
        assert_eq!(seconds(throttle, at(ip(7)).with_account(name)), 0);
        assert_eq!(seconds(throttle, at(ip(8)).with_account(name)), 2);
    }
    // Updates are not passed on.
    assert!(second.take_update().is_empty());
}

#[test]
fn says_who_is_slowed_down() {
    let throttle = LoginThrottle::new(LoginThrottleSettings::default());
    for (address, failures) in [(1, 5), (2, 6), (3, 8)] {
        (0..failures).for_each(|_| throttle.record_failure(at(ip(address))));
    }
    assert!(throttle.record_delay(at(ip(2))));
    assert!(!throttle.record_delay(at(ip(2))));
    let figures = LoginThrottleStats { failures: 19, delays: 2, delayed_addresses: 2 };
    assert_eq!(throttle.stats(), figures);
}

/// Attempt by a user at the front end `ip(1)`, which names a client.
fn named(name: &str, client: IpAddr) -> LoginAttemptFacts {
    LoginAttemptFacts { originating_ip: Some(client), ..at(ip(1)).with_account(user(name)) }
}

#[test]
fn trusted_front_end_delays_only_the_named_client() {
    let throttle = LoginThrottle::new(LoginThrottleSettings::default());
    throttle.set_trusted_networks(vec![ip(1).to_string().parse().unwrap()]);
    let (home, elsewhere) = (ip(0x1_0000), ip(0x2_0000));
    throttle.record_success(named("partner", home));
    for _ in 0..9 {
        throttle.record_failure(named("typist", home));
    }
    assert_eq!(seconds(&throttle, named("typist", home)), 8);
    assert_eq!(seconds(&throttle, named("next victim", home)), 8);
    assert_eq!(seconds(&throttle, named("colleague", elsewhere)), 0);
    assert_eq!(seconds(&throttle, named("partner", home)), 0);
    // The login through the front end has not made the network known for direct ones.
    assert_eq!(seconds(&throttle, at(home).with_account(user("partner"))), 8);
    assert_eq!(throttle.stats().failures, 9);
}

#[test]
fn named_address_never_shortens_a_delay() {
    let clients = [1, 2, 0x1_0000, 0x2_0000, 0x3_0000].map(ip);
    for seed in 1..=40_u64 {
        let mut state = seed;
        let mut below = |bound: usize| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            usize::try_from(state >> 40).unwrap() % bound
        };
        let [naming, silent] =
            [(); 2].map(|()| LoginThrottle::new(LoginThrottleSettings::default()));
        let trusted = clients[below(clients.len())].to_string();
        for throttle in [&naming, &silent] {
            throttle.set_trusted_networks(vec![trusted.parse().unwrap()]);
        }
        for _ in 0..200 {
            let name = ["a", "b", "c"][below(3)];
            let plain = at(clients[below(3)]).with_account(user(name));
            let plain = plain.with_secret([u8::try_from(below(30)).unwrap(); 16]);
            let originating_ip = clients.get(below(8)).copied();
            let attempt = LoginAttemptFacts { originating_ip, ..plain };
            assert!(naming.delay(attempt) >= silent.delay(plain), "seed {seed}");
            let record = match below(8) {
                0 => LoginThrottle::record_success,
                _ => LoginThrottle::record_failure,
            };
            record(&naming, attempt);
            record(&silent, plain);
        }
    }
}

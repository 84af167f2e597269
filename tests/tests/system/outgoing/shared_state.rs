//! State that front ends share: each knows the others' within the documented time, even if they
//! have failed since.

use std::fs;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::thread;
use std::time::{Duration, Instant};

use mailrook_tests::client::{Imap, Smtp, SmtpReply, dot_stuffed};
use mailrook_tests::cluster::Network;
use mailrook_tests::corpus::Corpus;
use mailrook_tests::harness::{is_long, wait_until};

use crate::outgoing::{FRONTS, LONG, Shared, World, letter};

/// Delay of the greylist in [`super::SETTINGS`].
pub(crate) const GREYLISTED_FOR: Duration = Duration::from_secs(1);
/// Time within which failed logins count everywhere (`[login]` in the manual).
const FAILURES_KNOWN_WITHIN: Duration = Duration::from_secs(2);
/// Time within which a client's messages count everywhere (`[smtp]` in the manual).
const CLIENTS_KNOWN_WITHIN: Duration = Duration::from_secs(2);
/// Time by which a busy machine may delay the exchange of counts.
const STALL: Duration = Duration::from_secs(5);
/// Limit in [`super::SETTINGS`].
const MESSAGES_PER_MINUTE: usize = 600;
/// Transactions on one connection: a server disconnects clients that send many commands and no
/// mail.
const BEGUN_PER_CONNECTION: usize = 40;
/// Greatest age of a front end's copy of the Bayes data.
const WORDS_KNOWN_WITHIN: Duration = Duration::from_secs(30);
/// Additional time for a busy machine.
const SLACK: Duration = Duration::from_secs(60);
/// Messages of each class that Bayes is trained on.
const LEARNT: usize = 200;
const STRANGER: &str = "stranger@nowhere.example";

/// Sends mail from another system to a front end.
pub(crate) fn from_outside(
    world: &World,
    node: usize,
    from: &str,
    to: &str,
) -> io::Result<SmtpReply> {
    let address: Ipv4Addr = Network::address(node).parse().unwrap();
    let send = || {
        let mut smtp = Smtp::connect_to(SocketAddr::from((address, 25)))?;
        let message = letter(from, to, "from a stranger", 0);
        smtp.send_stuffed(from, &[to], &dot_stuffed(&message))
    };
    world.outside.space.within(send)?
}

/// Time of a login with a wrong password, another one each time, from an address of the node's
/// loopback.
fn wrong_login(world: &World, node: usize, user: usize, source: [u8; 4]) -> Duration {
    let (name, port) = (&world.cluster.accounts()[user].user, world.cluster.ports().imap);
    let begun = Instant::now();
    let guess = format!("a guess: {}", rand::random::<u64>());
    let login = || Imap::login_from(source.into(), port, name, &guess);
    let refused = world.cluster.member(node).space().within(login).unwrap();
    let said = refused.err().map(|error| error.to_string()).unwrap_or_default();
    assert!(said.contains("AUTHENTICATIONFAILED"), "{said}");
    begun.elapsed()
}

/// Gives the front ends time to exchange failed logins. The exchange cannot be observed without
/// adding failures, so only long runs, on a quiet machine, allow no more than the documented time.
fn let_failures_spread() {
    let stall = if is_long() { Duration::ZERO } else { STALL };
    thread::sleep(FAILURES_KNOWN_WITHIN + stall);
}

/// Begins this many messages at a front end, as another system, over several connections at once.
/// Returns the number of accepted ones; each connection ends with the first deferred one.
fn begin_messages(world: &World, node: usize, count: usize) -> usize {
    let address: Ipv4Addr = Network::address(node).parse().unwrap();
    let begin = |count: usize| {
        let mut smtp = Smtp::connect_to(SocketAddr::from((address, 25))).unwrap();
        let mut let_in = || {
            let said = smtp.command("MAIL FROM:<>").unwrap();
            assert!(said.is_positive() || said.code == 450, "{said:?}");
            said.is_positive() && smtp.command("RSET").unwrap().is_positive()
        };
        (0..count).take_while(|_| let_in()).count()
    };
    let begin_all = || {
        let first = (0..count).step_by(BEGUN_PER_CONNECTION);
        let parts = first.map(|first| (count - first).min(BEGUN_PER_CONNECTION));
        thread::scope(|scope| {
            let parts: Vec<_> = parts.map(|part| scope.spawn(move || begin(part))).collect();
            let let_in = parts.into_iter().map(|part| part.join().unwrap());
            let_in.sum::<usize>()
        })
    };
    world.outside.space.within(begin_all).unwrap()
}

#[test]
#[ignore = "needs --system"]
fn client_rate_limit_is_shared_between_front_ends() {
    let mut shared = Shared::get();
    let world = shared.world();
    let [first, second] = FRONTS;
    let begun = Instant::now();
    let taken = begin_messages(world, first, 2 * MESSAGES_PER_MINUTE);
    println!("{taken} messages were let in within {:?}", begun.elapsed());
    assert!((MESSAGES_PER_MINUTE..2 * MESSAGES_PER_MINUTE).contains(&taken));

    // The first message makes the second front end read the others' counts. Its own count is far
    // from the limit.
    begin_messages(world, second, 1);
    thread::sleep(CLIENTS_KNOWN_WITHIN);
    let is_within_limit = |more: usize| {
        let flown = MESSAGES_PER_MINUTE as f64 * begun.elapsed().as_secs_f64() / 60.0;
        (taken + more) as f64 <= MESSAGES_PER_MINUTE as f64 + flown + 1.0
    };
    // Only a deferral shows that the counts have arrived. The probe is too small to reach the limit
    // by itself, so a front end that never gets them still fails below.
    let mut more = begin_messages(world, second, BEGUN_PER_CONNECTION);
    let has_arrived = more < BEGUN_PER_CONNECTION && is_within_limit(more);
    if !has_arrived && !is_long() {
        thread::sleep(STALL);
        more = 0;
    }
    more += begin_messages(world, second, 2 * MESSAGES_PER_MINUTE);
    let passed = begun.elapsed();
    println!("the other front end let in {more} until {passed:?}");
    assert!(is_within_limit(more));

    // The client is accepted again soon, and so are the other tests.
    for node in FRONTS {
        let is_let_in = || begin_messages(world, node, 1) == 1;
        wait_until(LONG, "the client to be let in again", is_let_in).unwrap();
    }
}

#[test]
#[ignore = "needs --system"]
fn greylist_login_failures_and_bayes_data_survive_the_loss_of_a_front_end() {
    let mut shared = Shared::get();
    let world = shared.world();
    let [first, second] = FRONTS;
    let to = world.cluster.accounts()[6].user.clone();

    // Train Bayes at the first front end.
    let folder = world.cluster.folder().join("learnt");
    for (kind, seed) in [("--spam", 1), ("--ham", 2)] {
        let folder = folder.join(kind);
        fs::create_dir_all(&folder).unwrap();
        let mut corpus = Corpus::new(seed);
        for number in 0..LEARNT {
            let text = corpus.fixed(2_000).bytes;
            fs::write(folder.join(format!("{number}.eml")), text).unwrap();
        }
        let folder = folder.to_str().unwrap();
        let member = world.cluster.member(first);
        member.ask(&["bayes", "train", kind, folder], "").unwrap();
    }
    let learnt_at = Instant::now();

    // Guess passwords there, several at a time.
    let guesser = [127, 0, 0, 9];
    thread::scope(|scope| {
        for _ in 0..8 {
            scope.spawn(|| wrong_login(world, first, 7, guesser));
        }
    });
    let_failures_spread();

    // The greylist there defers an unknown sender, and then that front end fails.
    let told = from_outside(world, first, STRANGER, &to).unwrap_err().to_string();
    assert!(told.contains("451") || told.contains("450"), "{told}");
    world.cluster.kill9(first).unwrap();
    thread::sleep(GREYLISTED_FOR + Duration::from_millis(200));
    // The greylist accepts everybody while its shard has no leader.
    let gone = world.cluster.member(first).name();
    wait_until(LONG, "other nodes to lead all groups", || {
        world.cluster.view().is_ok_and(|view| {
            let mut leaders = view.groups.iter().map(|group| group.leader.as_ref());
            leaders.all(|leader| leader.is_some_and(|leader| *leader != gone))
        })
    })
    .unwrap();

    // The second front end accepts this sender at the first attempt, and no other.
    from_outside(world, second, STRANGER, &to).unwrap();
    let other = from_outside(world, second, "another@nowhere.example", &to);
    assert!(other.is_err(), "the greylist lets everybody in");

    // The first login makes it read the others' counts.
    let another = wrong_login(world, second, 5, [127, 0, 0, 10]);
    let_failures_spread();
    let guessed = wrong_login(world, second, 7, guesser);
    // The faster of two, as a stall may lengthen either.
    let another = another.min(wrong_login(world, second, 5, [127, 0, 0, 11]));
    println!("a wrong password takes {guessed:?} for who guesses, {another:?} for others");
    assert!(guessed > another + Duration::from_secs(1), "{guessed:?} {another:?}");

    // Each message shows the amount of training at its time.
    let wanted = format!("learnt={LEARNT}/{LEARNT}");
    loop {
        from_outside(world, second, STRANGER, &to).unwrap();
        let inbox = world.mailbox(6, "INBOX").unwrap();
        let junk = world.mailbox(6, "Junk").unwrap_or_default();
        if inbox.iter().chain(&junk).any(|mail| mail.contains(&wanted)) {
            break;
        }
        let last = inbox.last().or(junk.last());
        let since = learnt_at.elapsed();
        assert!(since < WORDS_KNOWN_WITHIN + SLACK, "{since:?}: {last:?}");
        thread::sleep(Duration::from_secs(1));
    }
    println!("what was learnt was known after {:?} at the latest", learnt_at.elapsed());
    world.cluster.heal().unwrap();
    world.cluster.wait_until_whole().unwrap();
}

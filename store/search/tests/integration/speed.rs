//! Speed of parsing ordinary mail: `cargo test --release -p mailrook-search --test integration speed -- --ignored --nocapture`.

#![allow(clippy::print_stdout)] // what was measured

use std::{
    hint::black_box,
    time::{Duration, Instant},
};

use crate::support::typical_mail;
use mailrook_mime::parse_message;
use mailrook_search::TextMatcher;

const SIZE: usize = 8 << 10;

/// Shortest time of many rounds: the machine's other work does not count.
fn best(mut work: impl FnMut()) -> Duration {
    let round = |work: &mut dyn FnMut()| {
        let start = Instant::now();
        (0..20).for_each(|_| work());
        start.elapsed() / 20
    };
    (0..500).map(|_| round(&mut work)).min().unwrap_or_default()
}

fn report(name: &str, took: Duration, bytes: usize) {
    println!("{name}: {took:?}, {:.0} MB/s", bytes as f64 / took.as_secs_f64() / 1e6);
}

#[test]
#[ignore = "a measurement; run it in release"]
fn ordinary_mail() {
    let raw = typical_mail(7, SIZE);
    let derived = parse_message(&raw);
    let took = best(|| drop(black_box(crate::signature(black_box(&raw)))));
    let signature = crate::signature(&raw);
    report("derive", took, raw.len());
    for needle in ["absent", "über", "zzzzzz"] {
        let matcher = TextMatcher::new(needle);
        let search =
            best(|| _ = black_box(matcher.matches_text(black_box(&raw), &derived.structure)));
        report(&format!("search for {needle}"), search, raw.len());
        let ask = best(|| {
            let scope = mailrook_mime::SearchScope::Text;
            _ = black_box(signature.may_contain(scope, black_box(matcher.ngrams())));
        });
        println!("signature asked for {needle}: {ask:?}");
    }
    let stored = postcard::to_vec(&(&derived.envelope, &derived.structure)).unwrap();
    println!(
        "{} bytes: {} stored, signature {}",
        raw.len(),
        stored.len(),
        signature.as_bytes().len()
    );
    if !cfg!(debug_assertions) {
        assert!(took < Duration::from_micros(40), "{took:?}");
    }
}

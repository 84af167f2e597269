//! Generated test of read access: no administrative step or delivery gives a message a new reader,
//! and none takes a reader away without saying so.
//!
//! A model computes the readers of each message. After each step, everyone logs in by IMAP and reads
//! all they can. Every seed runs every scenario, and picks their order, people, layouts and shares.

#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "a test")]

mod accounts;
mod deliveries;
mod model;
mod site;
mod survey;
mod transfers;

use std::env;

use mailrook_tests::harness::is_long;
use rand::seq::SliceRandom;

use site::Site;

const LONG_SEEDS: u64 = 40;

const SCENARIOS: &[fn(&mut Site)] = &[
    accounts::rename_master,
    accounts::rename_postmaster,
    deliveries::file_into_personal_folder,
    deliveries::file_into_public_folder,
    transfers::import_foreign_maildir,
    transfers::import_export,
    transfers::migrate,
    transfers::restore_folder,
    transfers::restore_account,
];

#[test]
fn no_step_widens_access_or_narrows_it_silently() {
    let number = |name| env::var(name).ok().map(|text| text.parse().unwrap());
    let count = number("MAILROOK_READERS_SEEDS").unwrap_or(if is_long() { LONG_SEEDS } else { 1 });
    for seed in number("MAILROOK_READERS_SEED").map_or(1..=count, |seed| seed..=seed) {
        println!("MAILROOK_READERS_SEED={seed}");
        let mut site = Site::generate(seed);
        let mut scenarios = SCENARIOS.to_vec();
        scenarios.shuffle(&mut site.rng);
        for scenario in scenarios {
            scenario(&mut site);
        }
        accounts::remove_master_and_postmaster(&mut site);
        let violations = site.into_violations().join("\n");
        assert!(violations.is_empty(), "MAILROOK_READERS_SEED={seed}\n{violations}");
    }
}

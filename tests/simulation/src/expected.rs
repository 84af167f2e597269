//! The faults that are known, and not fixed yet.

use std::{collections::BTreeSet, sync::LazyLock};

use serde::Deserialize;

use crate::checker::{Circumstance, Rule, Violation};

/// Entry of `expected-failures.toml`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ExpectedFailure {
    pub name: String,
    rules: Vec<Rule>,
    circumstances: BTreeSet<Circumstance>,
}

#[derive(Deserialize)]
struct File {
    #[serde(default)]
    failure: Vec<ExpectedFailure>,
}

static FILE: LazyLock<File> = LazyLock::new(|| {
    toml::from_str(include_str!("../expected-failures.toml"))
        .expect("expected-failures.toml is valid")
});

/// Returns the first entry that covers a violation.
pub fn find(violation: &Violation) -> Option<&'static ExpectedFailure> {
    let covers = |known: &&ExpectedFailure| {
        known.rules.contains(&violation.rule)
            && known.circumstances.is_subset(&violation.circumstances)
    };
    FILE.failure.iter().find(covers)
}

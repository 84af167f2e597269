//! Random texts from the rules in `grammar.txt`, which describes its own format.

use std::{collections::HashMap, fs};

use rand::{RngExt, rngs::StdRng, seq::IndexedRandom};

/// Depth from which every rule takes its first alternative.
const DEPTH_MAX: usize = 8;

/// Alternatives of each rule, repeated by their weight.
pub struct Grammar(HashMap<String, Vec<String>>);

impl Grammar {
    pub fn load() -> Grammar {
        // A test runs in its crate's directory.
        let text = fs::read_to_string("tests/integration/differential/grammar.txt");
        let text = text.expect("the grammar");
        let (mut rules, mut name) = (HashMap::<String, Vec<String>>::new(), "");
        for line in text.lines().filter(|line| !line.starts_with('#')) {
            let alternatives = match line.split_once(" ::=") {
                Some((rule, rest)) => {
                    name = rule;
                    rest
                }
                None => line,
            };
            for alternative in alternatives.split('¦').map(str::trim) {
                let (weight, text) = alternative.split_once("× ").unwrap_or(("1", alternative));
                let copies = vec![text.replace('ε', ""); weight.parse().expect("a weight")];
                if !alternative.is_empty() {
                    rules.entry(name.to_owned()).or_default().extend(copies);
                }
            }
        }
        Grammar(rules)
    }

    pub fn expand(&self, rule: &str, rng: &mut StdRng) -> String {
        self.expand_at(rule, 0, rng).replace('¶', "\r\n")
    }

    fn expand_at(&self, rule: &str, depth: usize, rng: &mut StdRng) -> String {
        if rule == "id" {
            return rng.random_range(0..10_000).to_string();
        }
        let alternatives = self.0.get(rule).unwrap_or_else(|| panic!("no rule {rule}"));
        let chosen = alternatives.choose(rng).filter(|_| depth < DEPTH_MAX);
        let mut rest = chosen.unwrap_or(&alternatives[0]).as_str();
        let mut text = String::new();
        while let Some((literal, after)) = rest.split_once('«') {
            let (inner, after) = after.split_once('»').expect("a closing mark");
            text += literal;
            // Only recursion counts, or deep strings would all be the same.
            let is_nested = matches!(inner, "test" | "block" | "entity");
            text += &self.expand_at(inner, depth + usize::from(is_nested), rng);
            rest = after;
        }
        text + rest
    }
}

//! The page that an operator follows in a disaster.

use std::fs;

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/guides/operations/emergency.md");

/// Returns the arguments of the page's command for lost nodes, with these names and this key file.
pub fn command_for_lost(names: &str, key: &str) -> String {
    let page = fs::read_to_string(PAGE).unwrap();
    let blocks = page.split("```sh\n").skip(1).map(|rest| rest.split("```").next().unwrap());
    let lines = blocks.flat_map(str::lines).map(|line| line.split('#').next().unwrap());
    let mut commands = lines.filter_map(|line| Some(line.split_once("mailrook recover ")?.1));
    let command = commands.find(|line| line.contains("--lost") && !line.contains("--dry-run"));
    let mut words = vec!["recover"];
    for word in command.expect("a command with --lost").split_whitespace() {
        words.push(match words[words.len() - 1] {
            "--lost" => names,
            "--key" => key,
            _ => word,
        });
    }
    words.join(" ")
}

#[test]
fn emergency_page_is_short_and_needs_no_internals() {
    let page = fs::read_to_string(PAGE).unwrap().to_lowercase();
    let count = page.split_whitespace().filter(|word| word.contains(char::is_alphanumeric)).count();
    assert!(count <= 600, "{count} words");
    let words = page.split(|c: char| !c.is_alphabetic()).filter(|word| !word.is_empty());
    let text = format!(" {} ", Vec::from_iter(words).join(" "));
    let terms = ["timeline", "term", "entry", "entries", "log archive", "kept copy", "kept copies"];
    for term in terms {
        let is_used = [" ", "s "].iter().any(|end| text.contains(&format!(" {term}{end}")));
        assert!(!is_used, "{term}");
    }
}

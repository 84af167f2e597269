//! Generates the tables of metrics, alerts and fixed limits in `docs/reference`, and checks that the
//! committed pages are current.

mod limits;
mod metrics;

use std::{env, fs};

const UPDATE_VARIABLE: &str = "MAILROOK_UPDATE_REFERENCE";

/// Reads a file by its path from the root of the repository.
fn read(file: &str) -> String {
    fs::read_to_string(format!("../{file}")).expect(file)
}

/// Compares the generated blocks of a page with their contents, given by the name in each marker.
fn assert_current(file: &str, blocks: &[(&str, String)]) {
    let committed = read(file);
    let mut page = committed.clone();
    for (name, contents) in blocks {
        let marker = format!("<!-- generated from {name} -->");
        let start = page.find(&marker).expect(name) + marker.len();
        let end = start + page[start..].find("<!-- end -->").expect(name);
        page.replace_range(start..end, &format!("\n\n{}\n\n", contents.trim()));
    }
    if page != committed {
        assert!(
            env::var_os(UPDATE_VARIABLE).is_some(),
            "{file} is stale; run: {UPDATE_VARIABLE}=1 ./mailrook-dev test mailrook reference\n{:?}",
            committed.lines().zip(page.lines()).find(|(old, new)| old != new)
        );
        fs::write(format!("../{file}"), page).unwrap();
    }
}

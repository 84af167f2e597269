//! Generates the lists of operations in the manual's table of roles.

use std::{env, fs, path::Path};

use super::document::UPDATE_COMMAND;
use crate::{OPERATIONS, Permission};

const FILE: &str = "docs/reference/roles.md";

/// First cell of each generated row, and the permission whose operations the row lists.
const ROWS: [(&str, Permission); 4] = [
    ("| lookups |", Permission::Lookup),
    ("| site lookups |", Permission::SiteLookup),
    ("| support |", Permission::Support),
    ("| management |", Permission::Manage),
];

#[test]
fn table_of_roles_is_current() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(FILE);
    let committed = fs::read_to_string(&path).unwrap();
    let generated: String = committed.lines().map(|line| regenerate(line) + "\n").collect();
    if env::var_os("MAILROOK_UPDATE_API_TYPES").is_some() {
        fs::write(&path, generated).unwrap();
    } else {
        assert!(committed == generated, "{FILE} is stale; run: {UPDATE_COMMAND}");
    }
}

fn regenerate(line: &str) -> String {
    let Some((_, permission)) = ROWS.iter().find(|(start, _)| line.starts_with(start)) else {
        return line.to_owned();
    };
    let mut ids: Vec<&str> = (OPERATIONS.iter())
        .filter(|operation| operation.permission == *permission)
        .map(|operation| operation.id)
        .collect();
    ids.sort_unstable();
    let (first_cells, _) = line.rsplit_once(" | ").unwrap();
    format!("{first_cells} | `{}` |", ids.join("`, `"))
}

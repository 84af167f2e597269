//! Generates `example.toml` and the key tables of `docs/reference/configuration.md` from the
//! declarations, and checks that the committed files are current.

use std::{collections::BTreeMap, env, fs, path::Path};

use crate::{AgreementScope, Setting, SettingTable, SiteSettings, TableKind, TakesEffect};

const UPDATE_VARIABLE: &str = "MAILROOK_UPDATE_SETTINGS";

/// Width of the comments in the example.
const LINE_LEN_MAX: usize = 110;

/// Markers around a generated block of the reference. The first continues with the block's name.
const BLOCK_START: &str = "<!-- generated from base/config: ";
const BLOCK_END: &str = "<!-- end -->";

#[test]
fn example_is_current() {
    assert_current("src/example.toml", |_| example());
}

#[test]
fn reference_is_current() {
    assert_current("../../docs/reference/configuration.md", reference);
}

#[test]
fn plain_text_moves_links_to_the_end() {
    assert_eq!(
        plain_text(
            "The [scrub](../guides/cluster/repair.md#scrub) of `[store]`, [here](#store): `\"0s\"` or `at`."
        ),
        "The scrub of [store], here: \"0s\" or `at`. See docs/guides/cluster/repair.md."
    );
}

fn assert_current(file: &str, generate: fn(&str) -> String) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(file);
    let committed = fs::read_to_string(&path).unwrap();
    let generated = generate(&committed);
    if generated != committed {
        assert!(
            env::var_os(UPDATE_VARIABLE).is_some(),
            "{file} is stale; run: {UPDATE_VARIABLE}=1 ./mailrook-dev test base/config"
        );
        fs::write(path, generated).unwrap();
    }
}

fn example() -> String {
    let mut text = String::new();
    for table in SettingTable::all() {
        let is_top = table.name.is_empty();
        let table_restarts = !is_top && table.settings.iter().all(needs_restart);
        let is_site = |setting| SiteSettings::knows(&table.name_of(setting));
        let is_site_table = table.settings.iter().all(is_site);
        if is_top {
            for paragraph in table.help.split("\n\n") {
                text += &comment(paragraph, false, false);
                text += "\n";
            }
        } else {
            let hash = if table.kind == TableKind::Plain { "" } else { "#" };
            let help = comment(table.help, is_site_table, table_restarts);
            text += &format!("\n{help}{hash}{}\n", table.header());
        }
        for setting in &table.settings {
            let mark_site = is_site(setting) && !is_site_table;
            text += &example_entry(setting, mark_site, needs_restart(setting) && !table_restarts);
        }
    }
    text
}

fn needs_restart(setting: &Setting) -> bool {
    setting.takes_effect != TakesEffect::OnReload
}

fn example_entry(setting: &Setting, mark_site: bool, mark_restart: bool) -> String {
    let mut help = setting.help.to_owned();
    if let Some(values) = &setting.values {
        help += &format!(" Values: {values}.");
    }
    if setting.required {
        help += " Required.";
    } else if setting.example.is_some() || setting.default_is.is_some() {
        help += &format!(" Default: {}.", default_text(setting));
    }
    let Some(value) = setting.example.as_ref().or(setting.default.as_ref()) else {
        panic!("{} needs a default or an example", setting.key);
    };
    let hash = if setting.inactive { "# #" } else { "#" };
    let help = comment(&help, mark_site, mark_restart);
    format!("{help}{hash}{} = {value}\n", setting.key)
}

/// Wraps Markdown into comment lines.
fn comment(markdown: &str, mark_site: bool, mark_restart: bool) -> String {
    let text = plain_text(markdown);
    let mut lines = vec!["#".to_owned()];
    let marks =
        mark_site.then_some("(site)").into_iter().chain(mark_restart.then_some("(restart)"));
    for word in text.split_whitespace().chain(marks) {
        match lines.last_mut() {
            Some(line) if line.len() + word.len() < LINE_LEN_MAX => *line += &format!(" {word}"),
            _ => lines.push(format!("# {word}")),
        }
    }
    lines.join("\n") + "\n"
}

/// Replaces links by a closing reference, and removes the backticks around TOML.
fn plain_text(markdown: &str) -> String {
    let (mut text, mut pages, mut rest) = (String::new(), Vec::new(), markdown);
    while let Some((before, after)) = rest.split_once("](") {
        let (before, label) = before.rsplit_once('[').unwrap();
        let (target, after) = after.split_once(')').unwrap();
        let page = target.split('#').next().unwrap().replace("../", "docs/");
        if !target.starts_with('#') && !pages.contains(&page) {
            pages.push(page);
        }
        text += &format!("{before}{label}");
        rest = after;
    }
    text += rest;
    if !pages.is_empty() {
        text += &format!(" See {}.", pages.join(", "));
    }
    let part = |(n, part): (usize, &str)| match n % 2 == 1 && !part.starts_with(['"', '[']) {
        true => format!("`{part}`"),
        false => part.to_owned(),
    };
    text.split('`').enumerate().map(part).collect()
}

fn default_text(setting: &Setting) -> String {
    match (setting.default_is, &setting.default) {
        _ if setting.required => "–".to_owned(),
        (Some(text), _) => text.to_owned(),
        (None, Some(value)) => format!("`{value}`"),
        (None, None) => "none".to_owned(),
    }
}

/// Replaces the generated blocks of the reference, each of which must occur once.
fn reference(committed: &str) -> String {
    let mut blocks = vec![("must agree".to_owned(), agreement_table())];
    for table in SettingTable::all() {
        let name = match table.name {
            "" => "top level".to_owned(),
            _ => table.header(),
        };
        blocks.push((name, key_table(table)));
    }
    assert_eq!(
        committed.matches(BLOCK_START).count(),
        blocks.len(),
        "each table needs one block between `{BLOCK_START}[NAME] -->` and `{BLOCK_END}`"
    );
    let mut text = committed.to_owned();
    for (name, block) in blocks {
        let start = format!("{BLOCK_START}{name} -->");
        let (before, rest) = text.split_once(&start).expect(&start);
        let (_, after) = rest.split_once(BLOCK_END).expect(BLOCK_END);
        text = format!("{before}{start}\n\n{block}\n{BLOCK_END}{after}");
    }
    text
}

fn key_table(table: &SettingTable) -> String {
    let mut text = "| key | default | values | meaning | |\n|---|---|---|---|---|\n".to_owned();
    for setting in &table.settings {
        text += &format!(
            "| `{}` | {} | {} | {} | {}{}|\n",
            setting.key,
            default_text(setting),
            setting.values.as_deref().unwrap_or_default(),
            setting.help.trim(),
            if SiteSettings::knows(&table.name_of(setting)) { "S " } else { "" },
            if needs_restart(setting) { "" } else { "R " },
        );
    }
    text
}

fn agreement_table() -> String {
    let mut scopes: BTreeMap<AgreementScope, Vec<String>> = BTreeMap::new();
    for table in SettingTable::all() {
        let mut keys: BTreeMap<AgreementScope, Vec<String>> = BTreeMap::new();
        for setting in &table.settings {
            if let Some(scope) = setting.must_agree {
                keys.entry(scope).or_default().push(format!("`{}`", setting.key));
            }
        }
        for (scope, keys) in keys {
            let keys = match keys.len() == table.settings.len() {
                true => "all".to_owned(),
                false => keys.join(", "),
            };
            let entry = format!("{keys} of `{}`", table.header());
            scopes.entry(scope).or_default().push(entry);
        }
    }
    let mut text = "| nodes | keys |\n|---|---|\n".to_owned();
    for (scope, entries) in scopes {
        let nodes = match scope {
            AgreementScope::Front => "the `front` role",
            AgreementScope::Sending => "the `front` role and `outgoing.send`",
            AgreementScope::Proxy => "the `proxy` role",
            AgreementScope::Clients => "`front` or `proxy`",
            AgreementScope::Store => "the `store` role",
            AgreementScope::Web => "`listen.https` or `listen.web`",
            AgreementScope::Acme => "`[acme]`",
            AgreementScope::Mail => "mail or clients",
        };
        text += &format!("| with {nodes} | {} |\n", entries.join("; "));
    }
    text
}

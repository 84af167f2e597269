//! Translates the signing keys of OpenDKIM and rspamd, whose files lie beside Postfix's directory.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

use crate::{
    config_dir::{ConfigDir, Setting, read_text},
    plan::{Plan, Step, matches_pattern},
};

/// Defaults of rspamd's `dkim_signing` module.
const RSPAMD_SELECTOR: &str = "dkim";
const RSPAMD_PATH: &str = "/var/lib/rspamd/dkim/$domain.$selector.key";

const OPENDKIM_FILES: [&str; 2] = ["/etc/opendkim.conf", "/etc/opendkim/opendkim.conf"];

struct Keys<'a> {
    /// `/etc`, or its copy.
    etc: &'a Path,
    plan: &'a mut Plan,
    domains: Vec<String>,
    /// Domain and selector of each key so far.
    imported: BTreeSet<(String, String)>,
}

pub(super) fn translate(dir: &ConfigDir, plan: &mut Plan) {
    let domains = plan.site.domains.iter().chain(plan.site.alias_domains.keys());
    let domains = domains.map(ToString::to_string).collect();
    let mut keys = Keys {
        etc: dir.path().parent().unwrap_or(dir.path()),
        plan,
        domains,
        imported: BTreeSet::new(),
    };
    for path in OPENDKIM_FILES {
        if keys.locate(path).exists() {
            keys.opendkim(path);
        }
    }
    let rspamd = "/etc/rspamd/local.d/dkim_signing.conf";
    if keys.locate(rspamd).exists() {
        keys.rspamd(rspamd);
    }
}

/// True if a milter of `main.cf` is the `Socket` of opendkim.conf(5).
pub(super) fn is_opendkim(dir: &ConfigDir, milter: &str) -> bool {
    let etc = dir.path().parent().unwrap_or(dir.path());
    OPENDKIM_FILES.iter().any(|path| {
        let text = read_text(&etc.join(path.trim_start_matches("/etc/"))).unwrap_or_default();
        text.lines().any(|line| {
            let mut words = line.split_whitespace();
            words.next().is_some_and(|name| name.eq_ignore_ascii_case("Socket"))
                && words.next().is_some_and(|socket| is_same_socket(socket, milter))
        })
    })
}

/// Compares libmilter's notation, such as `inet:8891@localhost`, with Postfix's.
fn is_same_socket(socket: &str, milter: &str) -> bool {
    match (socket.split_once(':'), milter.split_once(':')) {
        (Some(("inet" | "inet6", listener)), Some(("inet", address))) => {
            let (port, host) = listener.split_once('@').unwrap_or((listener, "localhost"));
            [host, "localhost", "127.0.0.1", "[127.0.0.1]", "[::1]"]
                .iter()
                .any(|host| address == format!("{host}:{port}"))
        }
        // Postfix's path may be relative to its queue directory or chroot.
        (Some(("unix" | "local", path)), Some(("unix" | "local", end))) => {
            Path::new(path).ends_with(end.trim_start_matches('/'))
        }
        _ => false,
    }
}

impl Keys<'_> {
    /// Translates opendkim.conf(5).
    fn opendkim(&mut self, path: &str) {
        let lines = self.lines(path);
        let get = |name: &str| lines.iter().find(|line| line.name.eq_ignore_ascii_case(name));
        if let Some(table) = get("KeyTable") {
            let signers = get("SigningTable").map(|signers| self.lines(&signers.value));
            for key in self.lines(&table.value) {
                self.key_table_entry(&key, signers.as_deref().unwrap_or_default());
            }
        } else if let (Some(list), Some(selector), Some(file)) =
            (get("Domain"), get("Selector"), get("KeyFile"))
        {
            let patterns: Vec<String> = match list.value.contains('/') {
                true => self.lines(&list.value).into_iter().map(|line| line.name).collect(),
                false => list.items().map(|item| item.replace("csl:", "")).collect(),
            };
            for pattern in patterns {
                self.import(file, &pattern, &selector.value, &file.value);
            }
        }
    }

    fn key_table_entry(&mut self, key: &Setting, signers: &[Setting]) {
        let [domain, selector, path] = Vec::from_iter(key.value.splitn(3, ':'))[..] else {
            return self.plan.note(key, "expected domain:selector:file");
        };
        let mut signers = signers.to_vec();
        signers.retain(|signer| signer.value.split(':').next() == Some(key.name.as_str()));
        if signers.is_empty() {
            self.plan.note(key, "not imported: SigningTable does not use this key");
        }
        for signer in signers {
            // `%` stands for the sender's domain.
            let of_sender = signer.name.rsplit('@').next().filter(|_| domain == "%");
            self.import(key, of_sender.unwrap_or(domain), selector, &path.replace('%', "$domain"));
        }
    }

    /// Translates the `selector`, `path` and maps of rspamd's `dkim_signing`, also in `domain` blocks.
    fn rspamd(&mut self, path: &str) {
        let lines = self.lines(path);
        let mut options = rspamd_options(&lines);
        let global = |name: &str| (String::new(), name.to_owned());
        if options.get(&global("enabled")).is_some_and(|value| value == "false") {
            return;
        }
        for name in ["selector", "path"] {
            let map = options.remove(&global(&format!("{name}_map")));
            for entry in map.map(|map| self.lines(&map)).unwrap_or_default() {
                options.entry((entry.name.to_lowercase(), name.to_owned())).or_insert(entry.value);
            }
        }
        let from = self.file(path);
        for domain in self.domains.clone() {
            let option = |name: &str| {
                let own = options.get(&(domain.clone(), name.to_owned()));
                own.or(options.get(&global(name))).cloned()
            };
            let selector = option("selector").unwrap_or_else(|| RSPAMD_SELECTOR.to_owned());
            let path = option("path").unwrap_or_else(|| RSPAMD_PATH.to_owned());
            self.import(&from, &domain, &selector, &path);
        }
    }

    /// Imports a key file for each local domain that matches `pattern`.
    fn import(&mut self, from: &Setting, pattern: &str, selector: &str, path: &str) {
        // Anything else may be the key itself.
        if !path.starts_with('/') {
            return self
                .plan
                .note(from, "save the key in a file, for `mailrook domain dkim import`");
        }
        let mut names = self.domains.clone();
        names.retain(|name| matches_pattern(&pattern.to_lowercase(), name));
        if names.is_empty() {
            let reason =
                format!("add the domain {pattern}, then use `mailrook domain dkim import`");
            self.plan.note(from, reason);
        }
        for name in names {
            if !self.imported.insert((name.clone(), selector.to_owned())) {
                continue;
            }
            let file = self.locate(&path.replace("$domain", &name).replace("$selector", selector));
            let (option, shown) = (format!("--selector={selector}"), file.display().to_string());
            // A key that only root can see may still be there.
            if file.try_exists().unwrap_or(true) {
                self.plan.command(
                    Step::DkimKeys,
                    &["domain", "dkim", "import", &option],
                    &[name, shown],
                );
            } else {
                let reason = format!(
                    "{shown} is missing; with a copy, run `mailrook domain dkim import {option} {name} FILE`"
                );
                self.plan.note(from, reason);
            }
        }
    }

    /// Reads the lines of a file without comments, each split after its first word.
    fn lines(&mut self, source: &str) -> Vec<Setting> {
        let path = source.trim_start_matches("refile:").trim_start_matches("file:");
        // The name of a database may contain a password.
        if !path.starts_with('/') {
            let about = self.file("/etc");
            self.plan.note(&about, "a table is not a file: use `mailrook domain dkim import`");
            return Vec::new();
        }
        let file = self.file(path);
        let text = read_text(&self.locate(path)).unwrap_or_else(|reason| {
            self.plan.note(&file, reason);
            String::new()
        });
        let lines = text.lines().enumerate().filter_map(|(at, line)| {
            let line = line.split('#').next()?.trim();
            let (name, value) = line.split_once(char::is_whitespace).unwrap_or((line, ""));
            (!line.is_empty()).then(|| Setting {
                name: name.to_owned(),
                value: value.trim().to_owned(),
                location: format!("{}:{}", file.location, at + 1),
            })
        });
        lines.collect()
    }

    fn file(&self, path: &str) -> Setting {
        Setting {
            name: "DKIM keys".to_owned(),
            value: String::new(),
            location: self.locate(path).display().to_string(),
        }
    }

    fn locate(&self, path: &str) -> PathBuf {
        let path = Path::new(path);
        self.etc.join(path.strip_prefix("/etc").unwrap_or(path))
    }
}

/// Returns the first value of each signing option by domain and name; the domain is empty at the top level.
fn rspamd_options(lines: &[Setting]) -> BTreeMap<(String, String), String> {
    let text =
        Vec::from_iter(lines.iter().map(|line| format!("{} {}", line.name, line.value))).join(" ");
    let text =
        text.replace("${DBDIR}", "/var/lib/rspamd").replace("${LOCAL_CONFDIR}", "/etc/rspamd");
    let text = text.replace('{', " { ").replace('}', " } ");
    let words = text.split(|c: char| c.is_whitespace() || "=:;,\"'[]".contains(c));
    let (mut options, mut blocks, mut previous) = (BTreeMap::new(), Vec::<&str>::new(), "");
    for word in words.filter(|word| !word.is_empty()) {
        match (previous, word) {
            (_, "{") => blocks.push(previous),
            (_, "}") => blocks.truncate(blocks.len().saturating_sub(1)),
            ("enabled" | "selector" | "path" | "selector_map" | "path_map", _) => {
                let domain = blocks.iter().find(|block| block.contains('.'));
                let domain = domain.map(|domain| domain.to_lowercase()).unwrap_or_default();
                options.entry((domain, previous.to_owned())).or_insert_with(|| word.to_owned());
            }
            _ => {}
        }
        previous = word;
    }
    options
}

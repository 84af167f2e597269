//! Files in the users' home directories that affect delivery, and that no protocol shows.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    ops::Range,
    path::{Path, PathBuf},
};

use mailrook_types::Address;

use crate::config_dir::{ConfigDir, Setting, read_text};

/// User IDs of people, from the defaults of login.defs(5).
const PERSONAL_UIDS: Range<u32> = 1_000..60_001;

/// Pigeonhole's default name for the link to the active script.
const ACTIVE_SCRIPT: &str = ".dovecot.sieve";

/// Home directories, as the old configuration defines them.
#[derive(Clone, Debug, Default)]
pub struct Homes {
    /// Homes from Dovecot's passwd-files, by lowercase login.
    listed: BTreeMap<String, String>,
    /// Homes of the other virtual users, with Dovecot's variables.
    templates: Vec<String>,
    /// Configured paths of the active script.
    active_scripts: Vec<String>,
    /// The `passwd` file next to the configuration directory, if system users can get mail.
    system_users: Option<PathBuf>,
}

/// Result of [`Homes::search`].
#[derive(Debug, Default)]
pub struct HomeFiles {
    /// `.forward` files, including those for subaddresses.
    pub forwards: BTreeSet<PathBuf>,
    /// Active scripts that are regular files, which ManageSieve does not list.
    pub scripts: BTreeSet<PathBuf>,
    /// Users whose home is unknown or unreadable.
    pub unsearched: BTreeSet<String>,
}

impl Homes {
    /// Searches the homes of `users`, and of all system users.
    pub fn search(&self, users: &BTreeSet<Address>) -> HomeFiles {
        let mut found = HomeFiles::default();
        let searched_logins = self.search_system_users(&mut found);
        for user in users {
            let (login, name) = (user.to_string(), user.local.as_str());
            let homes = match self.listed.get(&login).or(self.listed.get(name)) {
                Some(home) => std::slice::from_ref(home),
                None => self.templates.as_slice(),
            };
            let mut is_searched = homes.is_empty() && searched_logins.contains(name);
            for home in homes {
                is_searched |= self.search_home(&expand(home, &login), &login, &mut found).is_ok();
            }
            if !is_searched {
                found.unsearched.insert(login);
            }
        }
        found
    }

    pub(crate) fn add_system_users(&mut self, dir: &ConfigDir) {
        self.system_users = Some(dir.path().with_file_name("passwd"));
    }

    /// Returns the lowercase logins of the system users who are people.
    pub(crate) fn personal_logins(&self) -> Vec<String> {
        // The search reports an unreadable file.
        let text = self.system_users.as_ref().and_then(|path| read_text(path).ok());
        let text = text.unwrap_or_default();
        let entries = text.lines().filter_map(passwd_entry);
        entries
            .filter(|(_, uid, _)| uid.parse::<u32>().is_ok_and(|uid| PERSONAL_UIDS.contains(&uid)))
            .map(|(login, ..)| login.to_lowercase())
            .collect()
    }

    /// Collects the locations in the settings of Dovecot 2.3 or 2.4.
    pub(crate) fn add_dovecot(&mut self, dir: &ConfigDir, settings: &[Setting]) {
        for Setting { name, value, .. } in settings {
            let is_userdb = name.starts_with("userdb");
            match name.rsplit('/').next().unwrap_or_default() {
                "mail_home" | "home" | "home:default" => self.templates.push(value.clone()),
                "active_path" | "sieve_script_active_path" => {
                    self.active_scripts.push(value.clone())
                }
                "sieve" if name == "plugin/sieve" => {
                    let active = value.split(';').find_map(|it| it.strip_prefix("active="));
                    let path = active.unwrap_or(value.trim_start_matches("file:"));
                    self.active_scripts.push(path.to_owned());
                }
                "driver" if is_userdb && value == "passwd" => self.add_system_users(dir),
                "passwd_file_path" => self.add_passwd_file(&dir.locate(value)),
                "args" | "default_fields" | "override_fields" if is_userdb => {
                    for word in value.split_whitespace() {
                        match word.split_once('=') {
                            Some(("home", home)) => self.templates.push(home.to_owned()),
                            Some(_) => {}
                            None => self.add_passwd_file(&dir.locate(word)),
                        }
                    }
                }
                _ => {}
            }
        }
    }

    fn add_passwd_file(&mut self, path: &Path) {
        // The users of an unreadable file have no known home, which the search reports.
        let text = read_text(path).unwrap_or_default();
        for (login, _, home) in text.lines().filter_map(passwd_entry) {
            self.listed.insert(login.to_lowercase(), home.to_owned());
        }
    }

    /// Returns the logins of the people whose homes were searched.
    fn search_system_users(&self, found: &mut HomeFiles) -> BTreeSet<String> {
        let mut searched = BTreeSet::new();
        let Some(path) = &self.system_users else {
            return searched;
        };
        let Ok(text) = read_text(path) else {
            found.unsearched.insert(format!("the users in {}", path.display()));
            return searched;
        };
        for (login, uid, home) in text.lines().filter_map(passwd_entry) {
            let is_searched = self.search_home(home, login, found).is_ok();
            if uid.parse::<u32>().is_ok_and(|uid| uid == 0 || PERSONAL_UIDS.contains(&uid)) {
                match is_searched {
                    true => searched.insert(login.to_lowercase()),
                    false => found.unsearched.insert(login.to_owned()),
                };
            }
        }
        searched
    }

    fn search_home(&self, home: &str, login: &str, found: &mut HomeFiles) -> io::Result<()> {
        for entry in fs::read_dir(home)? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            if name.split(['+', '-']).next() == Some(".forward") && entry.metadata()?.len() > 0 {
                found.forwards.insert(entry.path());
            }
        }
        for script in self.active_scripts.iter().map(String::as_str).chain([ACTIVE_SCRIPT]) {
            let relative =
                ["~/", "%h/", "%{home}/"].into_iter().find_map(|it| script.strip_prefix(it));
            let path = Path::new(home).join(expand(relative.unwrap_or(script), login));
            match path.symlink_metadata() {
                Ok(file) if file.is_file() => {
                    found.scripts.insert(path);
                }
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }
}

/// Returns the login, user ID and home in a line of passwd(5).
fn passwd_entry(line: &str) -> Option<(&str, &str, &str)> {
    let mut fields = line.split(':');
    let (login, uid, home) = (fields.next()?, fields.nth(1)?, fields.nth(2)?);
    (!login.starts_with('#') && home.starts_with('/')).then_some((login, uid, home))
}

/// Replaces Dovecot's common variables. Any other stays, and leads to no directory.
fn expand(template: &str, login: &str) -> String {
    let (name, domain) = login.rsplit_once('@').unwrap_or((login, ""));
    let mut path = template.replace(" | ", "|").replace("|lower", "").replace("%L", "%");
    for (variables, value) in [
        ("%u %{user}", login),
        ("%n %{username} %{user|username}", name),
        ("%d %{domain} %{user|domain}", domain),
    ] {
        for variable in variables.split(' ') {
            path = path.replace(variable, value);
        }
    }
    path
}

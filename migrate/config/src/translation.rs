//! Result of a translation, and its form as a shell script.

use std::borrow::Cow;

use serde::Serialize;

use crate::Site;

/// File to which the script writes the settings, in the current directory.
const SETTINGS_FILE: &str = "mailrook-migrated.toml";

/// Mailrook settings and commands equivalent to a Postfix and Dovecot configuration.
#[derive(Clone, Debug, Serialize)]
pub struct Translation {
    /// Content of the configuration file.
    pub settings: String,
    /// Commands in the order in which to run them, each as its arguments after `mailrook`.
    pub commands: Vec<Vec<String>>,
    /// The same, but with `migrate aliases` instead of a command for each alias.
    #[serde(skip)]
    pub(crate) script_commands: Vec<Vec<String>>,
    /// Settings and table entries that were not translated, or only in part.
    pub not_translated: Vec<Note>,
    /// Names of the settings that are built in, or meaningless in Mailrook.
    pub not_needed: Vec<String>,
    /// Addresses of the old server.
    #[serde(skip)]
    pub site: Site,
}

/// Setting that needs the administrator's attention.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Note {
    /// File and line where the setting is defined.
    pub location: String,
    /// Name of the setting, or key of the table entry.
    pub name: String,
    /// Reason why the setting was not fully translated, or advice on what to do.
    pub reason: String,
    /// Subject of the note.
    #[serde(skip)]
    pub kind: NoteKind,
}

/// Subject of a [`Note`], by which `migrate check` sorts it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoteKind {
    /// A send-as right that is not granted.
    SendAs,
    /// A Sieve script of the site, which must be installed by hand.
    SiteScript,
    /// A gap or conflict in the generated settings.
    Generated,
    /// Any other setting or table entry of the old server.
    Other,
}

impl Translation {
    /// Makes the commands leave the accounts' mail on a back end, instead of creating empty mailboxes.
    pub fn assign_accounts(&mut self, backend: &str) {
        for command in self.commands.iter_mut().chain(&mut self.script_commands) {
            let words = Vec::from_iter(command.iter().map(String::as_str));
            let (mut assigning, rest) = match words.as_slice() {
                ["account", "add", "--no-password", rest @ ..] => {
                    (vec!["backend", "assign", backend], rest)
                }
                ["account", "import", rest @ ..] => {
                    (vec!["account", "import", "--backend", backend], rest)
                }
                _ => continue,
            };
            assigning.extend_from_slice(rest);
            *command = assigning.into_iter().map(str::to_owned).collect();
        }
    }

    /// Formats the translation as a POSIX shell script, with the notes as comments. The script
    /// runs all commands, and fails if any of them did.
    pub fn to_script(&self) -> String {
        // No line of TOML can equal the delimiter: strings are written without line breaks.
        let mut script = format!(
            "# Settings. Review them, then merge them into {}.\n\
             cat > {SETTINGS_FILE} <<'END OF SETTINGS'\n{}END OF SETTINGS\n",
            mailrook_config::DEFAULT_PATH,
            self.settings
        );
        script.push_str("\n# Domains, accounts and aliases. The server must be running.\n");
        script.push_str("failed=0\n");
        for command in &self.script_commands {
            let words: Vec<_> = command.iter().map(|word| shell_quote(word)).collect();
            script.push_str(&format!("mailrook {} || failed=1\n", words.join(" ")));
        }
        script.push_str("test $failed = 0\n");
        if !self.not_needed.is_empty() {
            script.push_str("\n# Not needed:\n");
        }
        for names in self.not_needed.chunks(4) {
            script.push_str(&comment(&names.join(", ")));
        }
        if !self.not_translated.is_empty() {
            script.push_str("\n# Not translated:\n");
        }
        for note in &self.not_translated {
            let text = format!("{}: {}: {}", note.location, note.name, note.reason);
            script.push_str(&comment(&text));
        }
        script
    }
}

/// Formats one comment line. A line break in the text would start a command.
fn comment(text: &str) -> String {
    format!("#   {}\n", text.replace(char::is_control, " "))
}

/// Quotes a word for a POSIX shell, if needed.
fn shell_quote(word: &str) -> Cow<'_, str> {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"@%+=:,./_-".contains(&byte);
    match !word.is_empty() && word.bytes().all(is_plain) {
        true => Cow::Borrowed(word),
        false => Cow::Owned(format!("'{}'", word.replace('\'', r"'\''"))),
    }
}

//! One script with its message and envelope.

use std::fmt;

use rand::{RngExt, SeedableRng, rngs::StdRng};

use super::grammar::Grammar;

/// Address of the account.
pub const OWNER: &str = "alice@example.org";

/// Marks of commands that are not damaged: Pigeonhole overlooks surplus arguments in the first
/// four, and Mailrook accepts more forms of a display name.
const LAX_COMMANDS: [&str; 5] = ["flag ", "include", "deleteheader", ":anychild", " <"];

/// Subject of a comparison.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// The list of actions.
    Actions,
    /// The messages that are stored and sent.
    Messages,
    /// Acceptance of a damaged script.
    Syntax,
}

#[derive(Clone)]
pub struct Case {
    pub mode: Mode,
    require: String,
    commands: Vec<String>,
    /// Script `lib`, both personal and global.
    library: Vec<String>,
    /// Header fields, and last the MIME entity.
    pieces: Vec<String>,
    pub from: String,
    pub to: String,
}

impl Case {
    pub fn generate(grammar: &Grammar, mode: Mode, seed: u64) -> Case {
        let rng = &mut StdRng::seed_from_u64(seed);
        let mut several = |rule, min, max| -> Vec<String> {
            let count = rng.random_range(min..=max);
            (0..count).map(|_| grammar.expand(rule, rng)).collect()
        };
        let is_old = mode == Mode::Actions && seed % 16 == 15;
        let mut commands = match mode {
            Mode::Actions if is_old => several("old-command", 2, 7),
            Mode::Actions => several("command", 4, 14),
            Mode::Messages => [several("answer", 0, 1), several("effect", 1, 6)].concat(),
            Mode::Syntax => several("syntax", 1, 1),
        };
        let library = several("library", 1, 3);
        let pieces = [
            several("from-field", 1, 1),
            several("to-field", 1, 1),
            several("subject-field", 1, 1),
            several("date-field", 1, 1),
            several("field", 1, 6),
            several("entity", 1, 1),
        ];
        let mut require = grammar.expand(if is_old { "old-require" } else { "require" }, rng);
        if mode == Mode::Syntax {
            match rng.random_range(0..8) {
                0 | 1 => {}
                2 => require = grammar.expand("short-require", rng),
                _ if LAX_COMMANDS.iter().any(|name| commands[0].contains(name)) => {}
                _ => commands[0] = damage(&commands[0], &grammar.expand("token", rng), rng),
            }
        }
        Case {
            mode,
            require,
            commands,
            library,
            pieces: pieces.concat(),
            from: grammar.expand("envelope-from", rng),
            to: grammar.expand("envelope-to", rng),
        }
    }

    pub fn script(&self) -> String {
        format!("{}\r\n{}\r\n", self.require, self.commands.join("\r\n"))
    }

    pub fn library(&self) -> String {
        let require = r#"require ["fileinto", "include", "variables", "imap4flags", "copy"];"#;
        format!("{require}\r\n{}\r\n", self.library.join("\r\n"))
    }

    pub fn message(&self) -> String {
        self.pieces.join("\r\n") + "\r\n"
    }

    /// Removes each command and field without which the case still `differs`.
    pub fn reduce(mut self, differs: impl Fn(&Case) -> bool) -> Case {
        let lists: [fn(&mut Case) -> &mut Vec<String>; 3] =
            [|case| &mut case.commands, |case| &mut case.library, |case| &mut case.pieces];
        for list in lists {
            for index in (0..list(&mut self).len()).rev() {
                let mut smaller = self.clone();
                list(&mut smaller).remove(index);
                if !smaller.pieces.last().is_some_and(|last| last.contains("\r\n\r\n")) {
                    smaller.pieces.push("X-Filler: 1\r\n\r\nfiller".to_owned());
                }
                if differs(&smaller) {
                    self = smaller;
                }
            }
        }
        self
    }
}

/// Deletes, repeats, replaces or inserts one word.
fn damage(command: &str, token: &str, rng: &mut StdRng) -> String {
    let mut words: Vec<&str> = command.split(' ').filter(|word| !word.is_empty()).collect();
    let at = rng.random_range(0..words.len());
    match rng.random_range(0..4) {
        0 => words[at] = "",
        1 => words.insert(at, words[at]),
        2 => words[at] = token,
        _ => words.insert(at, token),
    }
    words.join(" ")
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.script().trim_end())?;
        if !self.library.is_empty() {
            writeln!(f, "lib: {}", self.library.join(" "))?;
        }
        write!(f, "<{}> to <{}>: {:?}", self.from, self.to, self.message())
    }
}

//! Confirmation prompts for irreversible commands.

use std::io::{self, BufRead, IsTerminal, Read, Write};

use super::CliError;

/// Asks for confirmation. Without a terminal, fails with an error that suggests `--yes`.
pub fn confirm(question: &str) -> Result<(), CliError> {
    if !io::stdin().is_terminal() {
        return Err(CliError::Usage(format!(
            "{question} Pass --yes to confirm: standard input is not a terminal."
        )));
    }
    ask(question)
}

/// True if `--yes` is absent and there is a terminal to prompt on. Scripts without `--yes` keep
/// working unprompted.
pub fn can_ask(yes: bool) -> bool {
    !yes && io::stdin().is_terminal() && io::stderr().is_terminal()
}

/// Prompts for confirmation on the terminal.
pub fn ask(question: &str) -> Result<(), CliError> {
    let _ = write!(io::stderr(), "{question} [y/N] ");
    let mut answer = String::new();
    let read = io::stdin().lock().take(64).read_line(&mut answer);
    match (read, answer.trim()) {
        (Ok(_), "y" | "Y" | "yes") => Ok(()),
        _ => Err(CliError::Refused("nothing was changed".to_owned())),
    }
}

//! Interactive prompts. Enter accepts the default in brackets; invalid input repeats the prompt.

use std::{
    io::{self, BufRead, IsTerminal, Read, Write},
    os::fd::AsFd,
    thread,
    time::{Duration, Instant},
};

use mailrook_admin_cli::CliError;
use mailrook_types::Address;
use zeroize::Zeroizing;

use super::answers::{self, InvalidAnswer};

/// Maximum length of an answer, as a guard against unintended input.
const ANSWER_BYTES_MAX: u64 = 4096;

/// Maximum attempts per prompt before setup aborts.
const ATTEMPTS_MAX: usize = 20;

/// Time after which an unanswered optional prompt counts as declined.
const OFFER_TIMEOUT: Duration = Duration::from_secs(30);

/// Interval at which an optional prompt polls for an answer.
const INPUT_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// True if standard input and standard error are terminals.
pub fn can_ask() -> bool {
    io::stdin().is_terminal() && io::stderr().is_terminal()
}

/// Asks until the answer is valid.
pub fn ask<T>(
    question: &str,
    proposal: Option<String>,
    check: impl Fn(&str) -> Result<T, InvalidAnswer>,
) -> Result<T, CliError> {
    ask_at(&mut io::stdin().lock(), &mut io::stderr(), question, proposal, check)
}

fn ask_at<T>(
    input: &mut impl BufRead,
    output: &mut impl Write,
    question: &str,
    mut proposal: Option<String>,
    check: impl Fn(&str) -> Result<T, InvalidAnswer>,
) -> Result<T, CliError> {
    let unread = |error: io::Error| CliError::Refused(format!("cannot read the answer: {error}"));
    for _ in 0..ATTEMPTS_MAX {
        let proposed = proposal.as_ref().map_or(String::new(), |text| format!(" [{text}]"));
        write!(output, "{question}{proposed}: ").and_then(|()| output.flush()).map_err(unread)?;
        let mut line = String::new();
        let read = input.by_ref().take(ANSWER_BYTES_MAX).read_line(&mut line);
        if read.map_err(unread)? == 0 {
            return Err(unread(io::ErrorKind::UnexpectedEof.into()));
        }
        let typed = line.trim();
        let answer = match (typed, &proposal) {
            ("", Some(proposal)) => proposal.as_str(),
            (typed, _) => typed,
        };
        match check(answer) {
            Ok(answer) => return Ok(answer),
            Err(wrong) => {
                writeln!(output, "  {}.", wrong.why).map_err(unread)?;
                proposal = wrong.meant.or(proposal);
            }
        }
    }
    Err(CliError::Refused("nothing was set up".to_owned()))
}

/// Asks for a new password, twice; `None` if one should be generated.
pub fn new_password(account: &Address) -> Result<Option<Zeroizing<String>>, CliError> {
    for _ in 0..ATTEMPTS_MAX {
        let first = hidden(&format!("Password for {account} (press Enter to generate one): "))?;
        if first.is_empty() {
            return Ok(None);
        }
        let why = match answers::password(&first, account) {
            Err(wrong) => wrong.why,
            Ok(()) if hidden("Repeat the password: ")? == first => {
                return Ok(Some(first));
            }
            Ok(()) => "the passwords do not match; try again".to_owned(),
        };
        let _ = writeln!(io::stderr(), "  {why}.");
    }
    Err(CliError::Refused("no password was chosen".to_owned()))
}

/// Asks without showing what is typed.
pub fn hidden(question: &str) -> Result<Zeroizing<String>, CliError> {
    let unread = |error| CliError::Refused(format!("cannot read the password: {error}"));
    rpassword::prompt_password(question).map(Zeroizing::new).map_err(unread)
}

/// Asks a yes/no question that defaults to no.
pub fn agrees(question: &str) -> bool {
    ask(question, Some("no".to_owned()), |text| Ok(is_yes(text))).unwrap_or(false)
}

/// True for a positive answer.
pub fn is_yes(answer: &str) -> bool {
    matches!(answer.trim().to_lowercase().as_str(), "y" | "yes")
}

/// Asks a yes/no question with a timeout, so that scripts that answer only the required prompts
/// still finish.
pub fn accepts_offer(question: &str) -> bool {
    is_yes(&answer_to_offer(question))
}

/// Like [`accepts_offer`], but for a value. An error of `parse` becomes the next prompt.
pub fn offer<T>(question: &str, parse: impl Fn(&str) -> Result<T, String>) -> Option<T> {
    let mut question = question.to_owned();
    loop {
        let answer = answer_to_offer(&question);
        if matches!(answer.trim().to_lowercase().as_str(), "" | "n" | "no") {
            return None;
        }
        match parse(answer.trim()) {
            Ok(value) => return Some(value),
            Err(why) => question = why,
        }
    }
}

/// Returns the answer, which is empty if none arrives.
fn answer_to_offer(question: &str) -> String {
    let _ = write!(io::stderr(), "{question} [no]: ");
    if !wait_for_input(&io::stdin(), OFFER_TIMEOUT) {
        let _ = writeln!(io::stderr(), "no (timed out)");
        return String::new();
    }
    let mut line = String::new();
    let mut input = io::stdin().lock().take(ANSWER_BYTES_MAX);
    let _ = input.read_line(&mut line);
    line
}

/// True if input arrives in time. Reads nothing, because a pending read would take the answer to
/// the next prompt. A terminal counts only complete lines.
fn wait_for_input(input: &impl AsFd, timeout: Duration) -> bool {
    let begun = Instant::now();
    while rustix::io::ioctl_fionread(input) == Ok(0) {
        if begun.elapsed() >= timeout {
            return false;
        }
        thread::sleep(INPUT_POLL_INTERVAL);
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn input_after_a_timeout_is_left_for_the_next_prompt() {
        let (input, mut keyboard) = io::pipe().unwrap();
        assert!(!wait_for_input(&input, Duration::ZERO));
        keyboard.write_all(b"yes\n").unwrap();
        drop(keyboard);
        assert!(wait_for_input(&input, Duration::ZERO));
        assert_eq!(io::read_to_string(input).unwrap(), "yes\n");
    }

    fn talk(typed: &str, proposal: Option<&str>) -> (Result<String, CliError>, String) {
        let mut said = Vec::new();
        let check = |text: &str| answers::mail_domain(text).map(|domain| domain.to_string());
        let answer =
            ask_at(&mut typed.as_bytes(), &mut said, "Domain", proposal.map(str::to_owned), check);
        (answer, String::from_utf8(said).unwrap())
    }

    #[test]
    fn enter_takes_what_is_proposed() {
        let (answer, said) = talk("\n", Some("example.org"));
        assert_eq!(answer.unwrap(), "example.org");
        assert_eq!(said, "Domain [example.org]: ");
        assert_eq!(talk("example.net\n", Some("example.org")).0.unwrap(), "example.net");
    }

    #[test]
    fn a_wrong_answer_is_asked_for_again() {
        let (answer, said) = talk("example\nExample.ORG\n\n", None);
        assert_eq!(answer.unwrap(), "example.org");
        assert!(said.contains("has no dot") && said.ends_with("Domain [example.org]: "), "{said}");
        assert!(talk("", Some("example.org")).0.is_err());
        assert!(talk(&"x\n".repeat(50), None).0.is_err());
    }
}

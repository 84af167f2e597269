//! Argument parsing, and usage errors in the same format as other errors.

use std::{env, ffi::OsString, process::ExitCode};

use clap::{Command, CommandFactory, FromArgMatches, error::ErrorKind, parser::ValueSource};
use mailrook_admin_cli::syntax::{self, with_familiar_names};

use super::{Cli, Output};

/// Parses the command line. On error, returns the exit code to use without running a command.
pub fn parse() -> Result<Cli, ExitCode> {
    let arguments: Vec<OsString> = env::args_os().collect();
    read(&arguments).map_err(|error| {
        let code = ExitCode::from(u8::try_from(error.exit_code()).unwrap_or(2));
        let is_help = !error.use_stderr()
            || error.kind() == ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand;
        if is_help {
            // A closed pipe is not an error.
            return match error.print() {
                Err(error) if error.kind() != std::io::ErrorKind::BrokenPipe => ExitCode::FAILURE,
                _ => code,
            };
        }
        let json = wants_json(&arguments);
        Output::new(json).error(&complaint(&error.render().to_string(), json));
        code
    })
}

/// Parses these arguments, which begin with the program's name.
pub fn read<T: Into<OsString>>(arguments: impl IntoIterator<Item = T>) -> Result<Cli, clap::Error> {
    let mut command = with_familiar_names(Cli::command());
    let line: Vec<OsString> = arguments.into_iter().map(Into::into).collect();
    let mut matches = syntax::parse(&mut command, &line)
        .map_err(|error| without_variables(error, with_familiar_names(Cli::command()), &line))?;
    let has_config = matches.value_source("config") == Some(ValueSource::CommandLine);
    let cli =
        Cli::from_arg_matches_mut(&mut matches).map_err(|error| error.format(&mut command))?;
    if has_config && cli.global.remote.is_remote() {
        let text = "--config selects a local server, and --admin-url or MAILROOK_ADMIN_URL a \
             remote one; use only one of them";
        return Err(command.error(ErrorKind::ArgumentConflict, text));
    }
    Ok(cli)
}

/// Restates a usage error without the options that the environment sets, which clap lists in the
/// usage as if they were required.
fn without_variables(error: clap::Error, root: Command, line: &[OsString]) -> clap::Error {
    if !error.use_stderr() || error.kind() == ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand {
        return error;
    }
    let mut root = root.mut_args(|option| option.env(None::<&str>));
    let restated = syntax::parse(&mut root, line).err();
    restated.filter(|restated| restated.kind() == error.kind()).unwrap_or(error)
}

fn wants_json(arguments: &[OsString]) -> bool {
    let mut options = arguments.iter().take_while(|argument| *argument != "--");
    options.any(|argument| argument == "--json")
}

/// Formats a parser error. With `json`, the result is a single line without hints.
fn complaint(text: &str, json: bool) -> String {
    let text = text.strip_prefix("error: ").unwrap_or(text).trim_end();
    if !json {
        return text.to_owned();
    }
    let text = text.split("\n\nUsage:").next().unwrap_or(text);
    let text = text.split("\n\nFor more information").next().unwrap_or(text);
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_words_of_others_are_understood() {
        with_familiar_names(Cli::command()).debug_assert();
        for line in [
            "mailrook user create a@example.org --generate",
            "mailrook account delete a@example.org --yes",
            "mailrook accounts ls",
            "mailrook account passwd set a@example.org --generate",
            "mailrook domain dkim add example.org",
            "mailrook queue rm 3-1f4a --yes",
        ] {
            if let Err(error) = read(line.split(' ')) {
                panic!("{line}: {error}");
            }
        }
    }

    #[test]
    fn usage_omits_an_option_that_the_environment_sets() {
        let root = || Cli::command().mut_arg("config", |option| option.env("PATH"));
        let line = ["mailrook", "domain", "add"].map(OsString::from);
        let error = syntax::parse(&mut root(), &line).unwrap_err();
        let text = without_variables(error, root(), &line).render().to_string();
        assert!(text.contains("Usage:") && !text.contains("--config"), "{text}");
    }

    #[test]
    fn a_program_gets_one_line_and_a_person_the_hints() {
        let error = read(["mailrook", "account", "add", "nobody"]).unwrap_err();
        let text = error.render().to_string();
        let person = complaint(&text, false);
        assert!(
            person.starts_with("invalid value 'nobody'") && person.contains("--help"),
            "{person}"
        );
        let program = complaint(&text, true);
        assert!(program.starts_with("invalid value 'nobody'"), "{program}");
        assert!(!program.contains('\n') && !program.contains("--help"), "{program}");
        let arguments = |line: &str| line.split(' ').map(OsString::from).collect::<Vec<_>>();
        assert!(wants_json(&arguments("mailrook status --json")));
        assert!(!wants_json(&arguments("mailrook status -- --json")));
    }
}

//! `mailrook man FOLDER`: manual pages, from the same definitions as `--help`.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use clap::{Args, Command, CommandFactory};
use clap_mangen::Man;
use serde_json::json;

use super::{Cli, CliError, Output};

/// Write the man pages, one per command, to a directory
#[derive(Debug, Args)]
#[command(
    after_help = "Example:\n  mailrook man ~/.local/share/man/man1\n\nThe Debian package already includes \
     these pages: see man mailrook"
)]
pub struct Arguments {
    /// Output directory, created if it does not exist
    folder: PathBuf,
}

/// Writes the pages.
pub fn run(arguments: &Arguments, output: &Output) -> Result<(), CliError> {
    let folder = &arguments.folder;
    let pages = write_pages(folder).map_err(|error| {
        CliError::Refused(format!("cannot write to {}: {error}", folder.display()))
    })?;
    output.print(&json!({"pages": pages}), || {
        format!("Wrote {pages} pages to {}.", folder.display())
    });
    Ok(())
}

fn write_pages(folder: &Path) -> io::Result<usize> {
    fs::create_dir_all(folder)?;
    let mut command = Cli::command().disable_help_subcommand(true);
    command.build();
    write_below(&command, folder)
}

fn write_below(command: &Command, folder: &Path) -> io::Result<usize> {
    let man = Man::new(command.clone())
        .source(concat!("mailrook ", env!("CARGO_PKG_VERSION")))
        .manual("Mailrook");
    fs::write(folder.join(man.get_filename()), page(command, &man)?)?;
    let mut pages = 1;
    for below in command.get_subcommands().filter(|below| !below.is_hide_set()) {
        pages += write_below(below, folder)?;
    }
    Ok(pages)
}

/// Renders a page as `Man::render` does, except that examples keep their lines.
fn page(command: &Command, man: &Man) -> io::Result<Vec<u8>> {
    let mut page = Vec::new();
    man.render_title(&mut page)?;
    man.render_name_section(&mut page)?;
    man.render_synopsis_section(&mut page)?;
    man.render_description_section(&mut page)?;
    man.render_options_section(&mut page)?;
    if command.get_subcommands().any(|below| !below.is_hide_set()) {
        man.render_subcommands_section(&mut page)?;
    }
    if let Some(text) = command.get_after_help() {
        page.extend(notes(&text.to_string()).into_bytes());
    }
    Ok(page)
}

/// Formats the text that follows the options in `--help`: a line ending in a colon becomes a
/// heading, and indented lines are kept verbatim.
fn notes(text: &str) -> String {
    let mut roff = String::new();
    let mut is_example = false;
    for line in text.lines() {
        let example = line.strip_prefix("  ");
        if example.is_some() != is_example {
            is_example = !is_example;
            roff += if is_example { ".PP\n.nf\n" } else { ".fi\n" };
        }
        match (example, line.strip_suffix(':')) {
            (Some(example), _) => roff += &escaped(example),
            (None, Some(heading)) => roff += &format!(".SH {}", escaped(&heading.to_uppercase())),
            (None, None) if line.is_empty() => roff += ".PP",
            (None, None) => roff += &escaped(line),
        }
        roff.push('\n');
    }
    if is_example {
        roff += ".fi\n";
    }
    roff
}

/// Escapes text for roff(7), so that hyphens survive copy and paste and no line is read as a roff
/// request.
fn escaped(text: &str) -> String {
    let text = text.replace('\\', "\\e").replace('-', "\\-");
    match text.starts_with(['.', '\'']) {
        true => format!("\\&{text}"),
        false => text,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_command_has_its_page() {
        let folder = tempfile::tempdir().unwrap();
        let count = write_pages(folder.path()).unwrap();
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), count);
        let page = |name: &str| fs::read_to_string(folder.path().join(name)).unwrap();
        assert!(page("mailrook.1").contains("mailrook\\-account(1)"));
        let add = page("mailrook-account-add.1");
        assert!(add.contains(".SH EXAMPLES\n.PP\n.nf\nmailrook account add "), "{add}");
    }

    #[test]
    fn notes_keep_the_lines_of_examples() {
        assert_eq!(
            notes("Examples:\n  a --b\n  .c \\d\n\nIt is so.\nExit status: 0 done"),
            ".SH EXAMPLES\n.PP\n.nf\na \\-\\-b\n\\&.c \\ed\n.fi\n.PP\nIt is so.\nExit status: 0 done\n"
        );
    }
}

//! bogofilter and SpamAssassin, with their default thresholds, on files of the same messages.

use std::io;
use std::path::Path;
use std::process::Command;

use mailrook_tests::peer::run_command;

use super::corpus::{Category, Mail};
use super::{Junked, files_of};

/// Another spam filter.
#[derive(Clone, Copy)]
pub(super) enum Peer {
    Bogofilter,
    SpamAssassin,
}

impl Peer {
    /// Trains a new database, and classifies the test mail.
    pub(super) fn measure(self, training: &[&Mail], tests: &[&Mail]) -> io::Result<Junked> {
        let home = tempfile::tempdir()?;
        if !training.is_empty() {
            for is_spam in [true, false] {
                let files = files_of(training, |mail| mail.is_spam() == is_spam)?;
                run_command(self.trainer(home.path(), is_spam).arg(files.path()))?;
            }
        }
        let mut junked = Junked::default();
        for category in Category::ALL {
            let files = files_of(tests, |mail| mail.category == category)?;
            junked[category as usize] = self.count_spam(home.path(), files.path())?;
        }
        Ok(junked)
    }

    fn trainer(self, home: &Path, is_spam: bool) -> Command {
        match (self, is_spam) {
            (Self::Bogofilter, true) => bogofilter(home, "-s"),
            (Self::Bogofilter, false) => bogofilter(home, "-n"),
            (Self::SpamAssassin, true) => spamassassin("sa-learn", home, "--spam"),
            (Self::SpamAssassin, false) => spamassassin("sa-learn", home, "--ham"),
        }
    }

    fn count_spam(self, home: &Path, files: &Path) -> io::Result<usize> {
        let (mut command, marker, spam) = match self {
            Self::Bogofilter => (bogofilter(home, "-v"), "X-Bogosity: ", "Spam"),
            // A field of our own, because some messages quote the usual ones.
            Self::SpamAssassin => (
                spamassassin("spamassassin", home, "--cf=add_header all Bench _YESNO_"),
                "X-Spam-Bench: ",
                "Yes",
            ),
        };
        // bogofilter's exit status is its last verdict, so the verdicts are counted instead.
        let output = command.arg(files).output()?;
        let text = String::from_utf8_lossy(&output.stdout);
        let verdicts: Vec<_> = text.split(marker).skip(1).collect();
        let (found, expected) = (verdicts.len(), files.read_dir()?.count());
        if found != expected {
            let errors = String::from_utf8_lossy(&output.stderr);
            return Err(io::Error::other(format!(
                "{command:?} classified {found} of {expected} messages: {errors}"
            )));
        }
        Ok(verdicts.iter().filter(|verdict| verdict.starts_with(spam)).count())
    }
}

fn bogofilter(home: &Path, option: &str) -> Command {
    let mut command = Command::new("bogofilter");
    command.args(["-C", "-d"]).arg(home).args([option, "-B"]);
    command
}

fn spamassassin(program: &str, home: &Path, option: &str) -> Command {
    let mut command = Command::new(program);
    command.env("HOME", home).args(["--local", "--cf=bayes_auto_learn 0", option]);
    command.arg(format!("--prefspath={}/prefs", home.display()));
    command.arg(format!("--cf=bayes_path {}/bayes", home.display()));
    command
}

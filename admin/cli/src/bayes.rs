//! `mailrook bayes …`

use std::{
    collections::HashMap,
    fs, io,
    path::{Path, PathBuf},
};

use base64::{Engine, engine::general_purpose::STANDARD};
use clap::{Args, Subcommand};
use mailrook_admin_api::{
    AdminClient, AdminRequest, BayesClassification, BayesStatistics, BayesTrainingMessage, Pages,
};
use mailrook_filter_tokens::MessageTokens;
use mailrook_migrate_formats::mbox::AmbiguousFrom;
use mailrook_types::{Address, BlobHash, TrainingLabel};

use super::{
    CliError, Context,
    confirm::confirm,
    message_files::{self, MessageFiles},
    output::{counted, human_bytes, one_line, table},
};

/// Messages per training request. Twenty messages yield at most half a megabyte of tokens.
const MESSAGES_AT_ONCE: usize = 20;

/// Part of a message that is sent beside its tokens. The rest is usually attachments.
const CONTENT_BYTES_MAX: usize = 256 << 10;

/// Encoded content at which a request is sent early, so that it stays under the server's 2 MiB.
const REQUEST_CONTENT_BYTES: usize = 900_000;

/// Number of most significant tokens that `score` shows.
const CLUES_SHOWN: usize = 20;

/// Maximum displayed length of a token, which is untrusted message content.
const CLUE_CHARS_MAX: usize = 60;

/// Maximum number of skipped files to list: one screenful.
const SKIPPED_NAMED_MAX: usize = 20;

/// Subcommands of `mailrook bayes`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Train the filter on spam or ham
    #[command(
        after_help = "Examples:\n  mailrook bayes train --spam ~/spam.mbox /srv/old/.Junk/cur\n  mailrook \
         bayes train --ham alice@example.org/Archive\n\nFiles may be single messages or mboxes. \
         Training on a mailbox also trains its owner's personal filter."
    )]
    Train {
        /// Train the messages as spam
        #[arg(long, required_unless_present = "ham", conflicts_with = "ham")]
        spam: bool,
        /// Train the messages as ham (legitimate mail)
        #[arg(long)]
        ham: bool,
        /// Messages to train on
        #[command(flatten)]
        from: TrainingInput,
    },
    /// Undo the training of messages
    #[command(after_help = "Example:\n  mailrook bayes untrain message.eml")]
    Untrain {
        /// Messages to untrain
        #[command(flatten)]
        from: TrainingInput,
    },
    /// Show training statistics, global or for one user
    #[command(
        after_help = "Examples:\n  mailrook bayes stats\n  mailrook bayes stats --account alice@example.org"
    )]
    Stats {
        /// Account whose training data to show; if omitted, the global data
        #[arg(long = "account", value_name = "ADDRESS", value_parser = Address::parse)]
        user: Option<Address>,
    },
    /// Score a message, and show the most significant tokens
    #[command(
        after_help = "Example:\n  mailrook bayes score message.eml --account alice@example.org"
    )]
    Score {
        /// Message file
        file: PathBuf,
        /// Use this user's training data
        #[arg(long = "account", value_name = "ADDRESS", value_parser = Address::parse)]
        user: Option<Address>,
    },
    /// Delete a user's training data, or the global training data
    #[command(
        after_help = "Examples:\n  mailrook bayes forget --account alice@example.org\n  mailrook bayes forget --yes\n\nA \
         user's training also contributes to the global data; that contribution is kept."
    )]
    Forget {
        /// Account whose training data to delete; if omitted, the global data is deleted and per-user
        /// data is kept
        #[arg(long = "account", value_name = "ADDRESS", value_parser = Address::parse)]
        user: Option<Address>,
        /// Do not ask for confirmation
        #[arg(long)]
        yes: bool,
    },
}

/// Messages to train on.
#[derive(Debug, Args)]
pub struct TrainingInput {
    /// Files, directories, or mailboxes as ADDRESS/MAILBOX
    #[arg(required = true, value_name = "FILE|DIR|MAILBOX")]
    what: Vec<String>,
    /// Meaning of mbox `From ` lines that may or may not start a message (default: refuse the file)
    #[arg(long, value_name = "MEANING", value_parser = crate::ambiguous_from_parser())]
    ambiguous_from: Option<AmbiguousFrom>,
    /// Also add the messages that are read from files to this user's training data
    #[arg(long = "account", value_name = "ADDRESS", value_parser = Address::parse)]
    user: Option<Address>,
}

/// Runs the command.
pub fn run(command: Command, context: &Context) -> Result<(), CliError> {
    match command {
        Command::Train { spam, from, .. } => {
            let label = if spam { TrainingLabel::Junk } else { TrainingLabel::Good };
            learn(context, &from, Some(label))
        }
        Command::Untrain { from } => learn(context, &from, None),
        Command::Stats { user } => {
            let known = context.send(AdminRequest::bayes_stats(user))?;
            let BayesStatistics { junk, good, tokens, memory_bytes, active } = known;
            let printed = serde_json::json!({
                "spam": junk,
                "ham": good,
                "tokens": tokens,
                "memory_bytes": memory_bytes,
                "active": active,
            });
            context.output.print(&printed, || say_known(&known));
            Ok(())
        }
        Command::Score { file, user } => score(context, &file, user),
        Command::Forget { user, yes } => {
            if user.is_none() && !yes {
                confirm(
                    "Delete the global training data of the spam filter? Per-user training data is kept.",
                )?;
            }
            let reply = context.ask(&AdminRequest::BayesForget { user })?;
            context.output.print(&reply, || "Deleted the training data.".to_owned());
            Ok(())
        }
    }
}

fn say_known(known: &BayesStatistics) -> String {
    let state = match known.active {
        Some(false) => {
            "\nThis model is not in use yet; `mailrook doctor` says what the filter needs."
        }
        Some(true) | None => "",
    };
    format!(
        "Trained on {} spam and {} ham messages: {} tokens, {} in memory.{state}",
        known.junk,
        known.good,
        known.tokens,
        human_bytes(known.memory_bytes as u64)
    )
}

fn score(context: &Context, file: &Path, user: Option<Address>) -> Result<(), CliError> {
    let message = fs::read(file).map_err(|error| unreadable(file, &error))?;
    let (tokens, names) = MessageTokens::with_names(&message);
    let mut opinion = context.send(AdminRequest::bayes_score(user, tokens.to_text()))?;
    let names: HashMap<String, String> =
        names.into_iter().map(|(token, name)| (token.to_string(), name)).collect();
    for (token, _) in &mut opinion.clues {
        if let Some(name) = names.get(token) {
            token.clone_from(name);
        }
    }
    context.output.print(&opinion, || say_opinion(&opinion));
    Ok(())
}

fn say_opinion(opinion: &BayesClassification) -> String {
    let row = |(name, probability): &(String, u32)| {
        let percent = format!("{}.{} %", probability / 10, probability % 10);
        vec![percent, one_line(name, CLUE_CHARS_MAX)]
    };
    let rows: Vec<_> = opinion.clues.iter().take(CLUES_SHOWN).map(row).collect();
    let clues = table(&["SPAM", "TOKEN"], &rows, "The message contains no known tokens.");
    format!("{}\n\n{clues}", opinion.summary)
}

/// Result of training.
#[derive(Default, serde::Serialize)]
struct TrainingResult {
    read: usize,
    learnt: usize,
}

fn learn(
    context: &Context,
    from: &TrainingInput,
    label: Option<TrainingLabel>,
) -> Result<(), CliError> {
    let learnt = context.ask_all(|client| async move {
        let mut learnt = TrainingResult::default();
        for what in &from.what {
            let path = Path::new(what);
            match as_mailbox(what).filter(|_| !path.exists()) {
                Some((user, mailbox)) => {
                    learn_mailbox(&client, &user, mailbox, label, &mut learnt).await?;
                }
                None => {
                    let skipped = learn_files(&client, path, from, label, &mut learnt).await?;
                    report_skipped(context, &skipped);
                }
            }
        }
        Ok(learnt)
    })?;
    if learnt.read == 0 {
        context.output.warn("no messages were found, so nothing has changed");
    }
    context.output.print(&learnt, || learnt.text(label));
    Ok(())
}

fn report_skipped(context: &Context, skipped: &[(PathBuf, &str)]) {
    for (path, reason) in skipped.iter().take(SKIPPED_NAMED_MAX) {
        context.output.warn(&format!("skipped {path:?}: {reason}"));
    }
    if skipped.len() > SKIPPED_NAMED_MAX {
        let more = skipped.len() - SKIPPED_NAMED_MAX;
        context.output.warn(&format!("skipped {more} more"));
    }
}

impl TrainingResult {
    fn text(&self, label: Option<TrainingLabel>) -> String {
        let read = counted(self.read as u64, "message", "messages");
        match label {
            Some(_) => format!("Read {read}; {} newly trained.", self.learnt),
            None => format!("Read {read}; {} untrained.", self.learnt),
        }
    }
}

/// Parses a mailbox argument such as `alice@example.org/Junk`.
fn as_mailbox(what: &str) -> Option<(Address, &str)> {
    let at = what.find('@')?;
    let slash = at + what[at..].find('/')?;
    Some((Address::parse(&what[..slash]).ok()?, &what[slash + 1..]))
}

async fn learn_mailbox(
    client: &AdminClient,
    user: &Address,
    mailbox: &str,
    label: Option<TrainingLabel>,
    sum: &mut TrainingResult,
) -> Result<(), CliError> {
    let first = AdminRequest::bayes_learn_mailbox(user.clone(), mailbox.to_owned(), label, None);
    let mut pages = Pages::new(first);
    while let Some((learnt, read, _)) = client.next_page(&mut pages).await? {
        sum.read += read;
        sum.learnt += learnt;
    }
    Ok(())
}

/// Trains on the messages under `path`, and returns the skipped files with reasons.
async fn learn_files(
    client: &AdminClient,
    path: &Path,
    from: &TrainingInput,
    label: Option<TrainingLabel>,
    sum: &mut TrainingResult,
) -> Result<Vec<(PathBuf, &'static str)>, CliError> {
    let mut messages = Vec::new();
    let user = &from.user;
    let MessageFiles { files, mut skipped } =
        MessageFiles::find(path).map_err(|error| unreadable(path, &error))?;
    for file in files {
        let octets = fs::read(&file).map_err(|error| unreadable(&file, &error))?;
        message_files::check_boundaries(&octets, from.ambiguous_from)
            .map_err(|why| CliError::Refused(format!("cannot read {}: {why}", file.display())))?;
        let found = match message_files::messages(&octets, from.ambiguous_from) {
            Ok(found) => found,
            Err(reason) if file == path => {
                return Err(CliError::Refused(format!("cannot read {}: {reason}", path.display())));
            }
            Err(reason) => {
                skipped.push((file, reason));
                continue;
            }
        };
        for message in found {
            messages.push(BayesTrainingMessage {
                digest: BlobHash(*blake3::hash(message).as_bytes()),
                tokens: MessageTokens::from_message(message).training_text(),
                content: Some(STANDARD.encode(&message[..message.len().min(CONTENT_BYTES_MAX)])),
            });
            let contents = messages.iter().filter_map(|one| one.content.as_ref());
            let size: usize = contents.map(String::len).sum();
            if messages.len() == MESSAGES_AT_ONCE || size >= REQUEST_CONTENT_BYTES {
                send(client, user, label, std::mem::take(&mut messages), sum).await?;
            }
        }
    }
    if !messages.is_empty() {
        send(client, user, label, messages, sum).await?;
    }
    Ok(skipped)
}

async fn send(
    client: &AdminClient,
    user: &Option<Address>,
    label: Option<TrainingLabel>,
    messages: Vec<BayesTrainingMessage>,
    sum: &mut TrainingResult,
) -> Result<(), CliError> {
    let (learnt, read, _) =
        client.send(AdminRequest::bayes_learn(user.clone(), label, messages)).await?;
    sum.read += read;
    sum.learnt += learnt;
    Ok(())
}

fn unreadable(path: &Path, error: &io::Error) -> CliError {
    CliError::Refused(format!("cannot read {}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_does_not_write_on_the_terminal() {
        let opinion = BayesClassification {
            verdict: "junk".to_owned(),
            score: 999,
            summary: "junk".to_owned(),
            clues: vec![("charset:\x1b[2J".to_owned(), 995)],
        };
        assert!(say_opinion(&opinion).ends_with("99.5 %  charset: [2J\n"));
        let learnt = TrainingResult { read: 1, learnt: 0 };
        assert_eq!(learnt.text(Some(TrainingLabel::Junk)), "Read 1 message; 0 newly trained.");
    }

    #[test]
    fn a_mailbox_is_named_after_its_user() {
        let (user, mailbox) = as_mailbox("a@example.org/Lists/Rust").unwrap();
        assert_eq!((user.to_string().as_str(), mailbox), ("a@example.org", "Lists/Rust"));
        assert!(as_mailbox("folder/file").is_none());
    }
}

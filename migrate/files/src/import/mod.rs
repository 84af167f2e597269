//! `mailrook import`: adds the mail in a Maildir or in mbox files to an account.
//!
//! The store recognises a message by its UID and content, or by its origin, so a repeated run adds
//! only new mail and keeps no state of its own. A folder remembers the origins of messages that the
//! user has since deleted or moved.

mod account_data;
mod batches;
mod dry_run;
mod folder;
mod names;
mod shares;

use clap::Args;
use mailrook_admin_api::{AdminClient, AdminRequest};
use mailrook_admin_cli::{CliError, Context, ambiguous_from_parser};
use mailrook_migrate_formats::{Problem, Source, mbox::AmbiguousFrom};
use mailrook_migrate_mailbox::{
    AccountDraft, AccountMail, FolderList, MailError, MessageOrigin, UidChoice,
};
use mailrook_types::{Address, Feature, MailboxName, Uid};

use self::{folder::FolderImport, names::Names, shares::Grantees};
use crate::{
    location::Files,
    report::{Report, fatal},
};

/// Arguments of `mailrook import`.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  mailrook import alice@example.org --from maildir:/home/alice/Maildir --dry-run\n  \
     mailrook import alice@example.org --from mbox:/var/mail/alice\n  \
     mailrook import alice@example.org --from mbox:old.mbox.gz --into-mailbox Archive/2015\n\n\
     Keeps UIDs, flags, keywords and dates, and changes no file. A second run adds only new mail.\n\
     Exits with status 1 if any mail was not imported, and lists that mail."
)]
pub struct ImportArguments {
    /// Address of the account
    #[arg(value_parser = Address::parse)]
    address: Address,
    /// Mail to import: maildir:DIR, mbox:FILE, or mbox:DIR for a directory of mbox files
    #[arg(long, value_name = "SOURCE", value_parser = Files::parse)]
    from: Files,
    /// Import under this folder; a single mbox file or the Maildir root goes into it instead of INBOX
    #[arg(long = "into-mailbox", value_name = "MAILBOX", value_parser = mailrook_migrate_mailbox::parse_new_parent)]
    into: Option<MailboxName>,
    /// Also import into existing folders that are shared more widely than their source
    #[arg(long)]
    allow_shared: bool,
    /// Meaning of mbox `From ` lines that may or may not start a message (default: refuse the file)
    #[arg(long, value_name = "MEANING", value_parser = ambiguous_from_parser())]
    ambiguous_from: Option<AmbiguousFrom>,
    /// Do not train the spam filter on the account's mail
    #[arg(long)]
    no_training: bool,
    /// Read all mail and show what would be imported, but change nothing
    #[arg(long)]
    dry_run: bool,
}

/// State of an import that all its folders share.
struct Import<'a> {
    arguments: &'a ImportArguments,
    client: AdminClient,
    mail: AccountMail,
    /// Account that a dry run writes to instead.
    draft: Option<AccountDraft>,
    /// The account's folders and subscriptions before the import.
    before: FolderList,
    names: Names,
    grantees: Grantees,
    /// Feature level of the cluster when the import began.
    feature_level: u32,
    report: &'a mut Report,
}

/// Runs `mailrook import`.
///
/// # Errors
/// Fails if any mail was not imported.
pub fn run_import(arguments: &ImportArguments, context: &Context) -> Result<(), CliError> {
    let source = Source::open(arguments.from.format, &arguments.from.path);
    let mut source = source.map_err(|problem| CliError::Refused(problem.to_string()))?;
    source.resolve_ambiguous_from(arguments.ambiguous_from);
    let mut report = Report::default();
    for problem in std::mem::take(&mut source.skipped) {
        report.warn(problem);
    }
    report.dry_run = arguments.dry_run;
    let result = context.ask_all(|client| async {
        let result = import(arguments, source, client, &mut report).await;
        result.map_err(|error| fatal(&arguments.address, error))
    });
    report.finish(
        &context.output,
        result,
        "imported",
        "run the import again to add what is missing",
    )
}

async fn import(
    arguments: &ImportArguments,
    source: Source,
    client: AdminClient,
    report: &mut Report,
) -> Result<(), MailError> {
    let mail = AccountMail::connect(client.clone(), arguments.address.clone());
    let before = mail.folders().await?;
    let feature_level = read_feature_level(&client).await?;
    let names = Names::new(arguments.into.clone(), mail.layout().await?, &before);
    let targets = names.map_folders(&source, report);
    let subscriptions = names.map_subscriptions(&source, &targets);
    let grantees = Grantees::load(&mail, &source.accounts).await?;
    let draft = match arguments.dry_run {
        true => Some(Box::pin(dry_run::draft(&client, &arguments.address, &before)).await?),
        false => None,
    };
    let mut import =
        Import { arguments, client, mail, draft, before, names, grantees, feature_level, report };
    source.problems.into_iter().for_each(|problem| import.report.fail(problem));

    let mut folders: Vec<_> = source.folders.into_iter().zip(targets).collect();
    // A default folder gives up its special use only as long as it is unused.
    folders.sort_by_key(|(_, target)| target.special_use.is_none());
    for (folder, target) in folders {
        let name = target.name.clone();
        // If the source records no subscriptions, subscribe to every folder.
        let result = FolderImport::run(&mut import, folder, target, subscriptions.is_none()).await;
        import.report.isolate(&name, result)?;
    }
    if arguments.into.is_none() {
        import.import_account_data(source.data).await;
    }
    if !arguments.dry_run && !arguments.no_training {
        import.train_filter().await;
    }
    match subscriptions {
        Some(names) => import.subscribe(&names, source.is_export && arguments.into.is_none()).await,
        None => Ok(()),
    }
}

async fn read_feature_level(client: &AdminClient) -> Result<u32, MailError> {
    let status = client.send(AdminRequest::status()).await?;
    // Assuming a lower level would bring deleted mail back.
    let unknown = || MailError::Unavailable("the account directory is unreachable".to_owned());
    status.upgrade.as_ref().map(|upgrade| upgrade.feature_level).ok_or_else(unknown)
}

impl Import<'_> {
    /// Returns the rule by which a message gets its UID. Below [`Feature::ImportOnce`], the rule adds
    /// a deleted or moved message again.
    fn uid_choice(&self, wanted: Option<Uid>, origin: MessageOrigin) -> UidChoice {
        match wanted {
            _ if self.feature_level >= Feature::ImportOnce.level() => {
                UidChoice::Once(wanted, origin)
            }
            Some(uid) => UidChoice::Prefer(uid, origin),
            None => UidChoice::New(origin),
        }
    }

    /// Trains the spam filter. A failure is only a warning, because it loses no mail.
    async fn train_filter(&mut self) {
        let user = &self.arguments.address;
        match self.client.send(AdminRequest::bayes_seed(user.clone())).await {
            Ok(trained) => self.report.trained = (trained > 0).then_some(trained as u64),
            Err(error) => {
                let reason =
                    format!("cannot train the spam filter: {error}; use `mailrook bayes train`");
                self.report.warn(Problem::new(user, reason));
            }
        }
    }

    /// Adds subscriptions. If `is_complete`, also unsubscribes from the unused default folders that
    /// are not in `names`.
    async fn subscribe(
        &mut self,
        names: &[MailboxName],
        is_complete: bool,
    ) -> Result<(), MailError> {
        let current = self.writer().folders().await?.subscriptions;
        let missing = names.iter().filter(|name| current.binary_search(name).is_err());
        let unused =
            self.before.folders.iter().filter(|folder| is_complete && folder.uid_next == Uid::MIN);
        let extra = unused.map(|folder| &folder.name);
        let extra =
            extra.filter(|name| current.binary_search(name).is_ok() && !names.contains(name));
        for (name, is_subscribed) in
            missing.map(|name| (name, true)).chain(extra.map(|name| (name, false)))
        {
            match self.writer().subscribe(name, is_subscribed).await {
                Err(MailError::Refused(why)) => {
                    self.report
                        .warn(Problem::new(name, format!("cannot change the subscription: {why}")));
                }
                other => other?,
            }
        }
        Ok(())
    }
}

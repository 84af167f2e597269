//! Executes a script's decisions as email updates.

use std::collections::{BTreeSet, HashMap};

use mailrook_jmap::RefusalReason;
use mailrook_namespaces::{NamespaceView, check_new_name};
use mailrook_sharing::guest_access::is_reserved_name;
use mailrook_sieve::Store;
use mailrook_store_api::{
    Mailstore, MailstoreCalls, OperationTracker, StoreError,
    shard::{
        CommandRefusal, EmailLocation, EmailRecord, EmailUpdate, MailboxesUpdate, NewMailbox,
        account_operation,
    },
};
use mailrook_types::{
    AccountId, FlagUpdate, Flags, Keyword, MailboxId, MailboxName, SpecialUse, SystemFlags, Uid,
};

use super::{
    Counts, FilingFailure,
    evaluate::{Decision, Verdict},
};

/// A page ends once it has tried to create this many mailboxes, as each takes a commit.
const CREATIONS_MAX: usize = 16;

/// Mailboxes of an account.
#[derive(Clone, Default)]
pub(super) struct Mailboxes {
    names: HashMap<MailboxName, MailboxId>,
    special_uses: Vec<(SpecialUse, MailboxId)>,
    view: Option<NamespaceView>,
}

impl Mailboxes {
    async fn read(
        store: &dyn Mailstore,
        account: AccountId,
        view: Option<NamespaceView>,
    ) -> Result<Mailboxes, StoreError> {
        let mut mailboxes = Mailboxes { view, ..Mailboxes::default() };
        for info in store.mailboxes(account).await?.unwrap_or_default().mailboxes {
            let id = info.status.id;
            mailboxes.names.insert(info.name, id);
            mailboxes.special_uses.extend(info.special_use.map(|special_use| (special_use, id)));
        }
        Ok(mailboxes)
    }

    pub(super) fn by_name(&self, name: &str) -> Option<MailboxId> {
        let find = |name: &str| self.names.get(&MailboxName::parse(name).ok()?).copied();
        find(name).or_else(|| find(&self.internal_name(name)))
    }

    /// Translates a name in the user's namespaces.
    fn internal_name(&self, name: &str) -> String {
        if let Some(view) = &self.view
            && !view.layout.has_shared_prefix(name)
            && let Ok(literal) = MailboxName::parse(name)
            && !is_reserved_name(&literal)
        {
            let names = view.layout.personal_names(&literal);
            let existing = names.iter().find(|name| self.names.contains_key(*name));
            return existing.or(names.last()).unwrap_or(&literal).to_string();
        }
        let internal = (self.view.as_ref()).and_then(|view| view.script_to_internal(name));
        internal.unwrap_or_else(|| name.to_owned())
    }

    pub(super) fn by_use(&self, wanted: SpecialUse) -> Option<MailboxId> {
        let found = self.special_uses.iter().find(|(known, _)| *known == wanted);
        found.map(|(_, id)| *id)
    }
}

/// Files the emails of one page.
pub(super) struct Filer<'a> {
    store: &'a dyn Mailstore,
    sequence: OperationTracker,
    account: AccountId,
    /// Mailbox that the script is applied to.
    source: MailboxId,
    mailboxes: Mailboxes,
    creations: usize,
}

/// Update of an email, and how to count it.
struct Change {
    update: EmailUpdate,
    adds_flags: bool,
    is_discard: bool,
}

/// Result for one email. The inner error is the reason why the email stays as it is.
type Outcome<T> = Result<Result<T, FilingFailure>, StoreError>;

impl<'a> Filer<'a> {
    pub(super) async fn new(
        store: &'a dyn Mailstore,
        account: AccountId,
        source: MailboxId,
        view: Option<NamespaceView>,
    ) -> Result<Filer<'a>, StoreError> {
        let sequence = store.open_operation_sequence().await?;
        let mailboxes = Mailboxes::read(store, account, view).await?;
        Ok(Filer { store, sequence, account, source, mailboxes, creations: 0 })
    }

    pub(super) fn mailboxes(&self) -> Mailboxes {
        self.mailboxes.clone()
    }

    /// Executes one or more of the verdicts, from the first. Returns the counts and the last UID
    /// processed.
    pub(super) async fn file(
        &mut self,
        verdicts: Vec<Verdict>,
    ) -> Result<(Counts, Option<Uid>), StoreError> {
        let (mut counts, mut last, mut changes) = (Counts::default(), None, Vec::new());
        for Verdict { uid, decision } in verdicts {
            let planned = match decision {
                None => Ok(None),
                Some(Err(text)) => Err(text.into()),
                Some(Ok(decision)) => self.plan(decision).await?,
            };
            match planned {
                Ok(change) => changes.extend(change),
                Err(reason) => counts.add_failure(reason),
            }
            counts.examined += 1;
            last = Some(uid);
            if self.creations >= CREATIONS_MAX {
                break;
            }
        }
        let outcomes = self.update(&changes).await?;
        for (change, outcome) in changes.iter().zip(outcomes) {
            let moves = change.update.mailboxes.is_some();
            match outcome {
                Ok(()) => {
                    counts.filed += usize::from(moves && !change.is_discard);
                    counts.trashed += usize::from(moves && change.is_discard);
                    counts.flagged += usize::from(change.adds_flags);
                }
                // The email was destroyed meanwhile.
                Err(CommandRefusal::NoSuchMessage) => {}
                Err(refusal) => counts.add_failure(refusal.into()),
            }
        }
        Ok((counts, last))
    }

    async fn plan(&mut self, decision: Decision) -> Outcome<Option<Change>> {
        let mut targets = BTreeSet::new();
        for store in &decision.stores {
            match self.target(store).await? {
                Ok(mailbox) => targets.insert(mailbox),
                Err(reason) => return Ok(Err(reason)),
            };
        }
        let is_discard = targets.is_empty() && decision.discards;
        if is_discard {
            match self.mailboxes.by_use(SpecialUse::Trash) {
                Some(trash) => targets.insert(trash),
                None => return Ok(Err("the account has no Trash mailbox".to_owned().into())),
            };
        } else if targets.is_empty() {
            // The script only redirects or rejects.
            return Ok(Ok(None));
        }
        let flags = new_flags(&decision, self.source);
        let change = Change::new(&decision.email, self.source, &targets, flags, is_discard);
        Ok(Ok(change))
    }

    /// Finds or creates the mailbox of a `keep` or `fileinto`.
    async fn target(&mut self, store: &Store) -> Outcome<MailboxId> {
        if store.keep {
            return Ok(Ok(self.source));
        }
        let special_use = store.special_use.as_deref().and_then(SpecialUse::parse);
        let by_use = special_use.and_then(|wanted| self.mailboxes.by_use(wanted));
        if let Some(found) = by_use.or_else(|| self.mailboxes.by_name(&store.mailbox)) {
            return Ok(Ok(found));
        }
        let missing = |cause: &str| FilingFailure {
            text: format!("the mailbox {:?} does not exist{cause}", store.mailbox),
            reason: Some(RefusalReason::MailboxNotFound { name: store.mailbox.clone() }),
        };
        let name = match MailboxName::parse(&self.mailboxes.internal_name(&store.mailbox)) {
            Ok(name) if is_reserved_name(&name) => {
                let text =
                    format!("only new mail is filed into shared mailboxes such as \"{name}\"");
                return Ok(Err(text.into()));
            }
            Ok(name) if store.create => name,
            Ok(_) => return Ok(Err(missing(""))),
            Err(error) => return Ok(Err(missing(&format!(": {error}")))),
        };
        let layout = self.mailboxes.view.as_ref().map(|view| &view.layout);
        if let Err(why) = check_new_name(&name, layout) {
            return Ok(Err(missing(&format!(" and cannot be created: {why}"))));
        }
        self.creations += 1;
        let create =
            account_operation::create_mailbox(NewMailbox { name, special_use, subscribed: true });
        let created = (self.store).write_account(&mut self.sequence, self.account, create);
        match created.await? {
            Ok(_) | Err(CommandRefusal::MailboxExists) => {}
            Err(refusal) => return Ok(Err(missing(&format!(" and cannot be created: {refusal}")))),
        }
        let view = self.mailboxes.view.clone();
        self.mailboxes = Mailboxes::read(self.store, self.account, view).await?;
        Ok(self.mailboxes.by_name(&store.mailbox).ok_or_else(|| missing("")))
    }

    /// Makes the changes in one operation, and returns the outcome of each.
    async fn update(
        &mut self,
        changes: &[Change],
    ) -> Result<Vec<Result<(), CommandRefusal>>, StoreError> {
        if changes.is_empty() {
            return Ok(Vec::new());
        }
        let updates = changes.iter().map(|change| change.update.clone());
        let update = account_operation::update_emails(updates.collect());
        let updated = (self.store).write_account(&mut self.sequence, self.account, update);
        match updated.await? {
            Ok(updated) => Ok(updated.outcomes),
            Err(refusal) => Ok(vec![Err(refusal); changes.len()]),
        }
    }
}

impl Change {
    /// Builds the update that moves an email from `source` to `targets`; `None` for a no-op.
    fn new(
        email: &EmailRecord,
        source: MailboxId,
        targets: &BTreeSet<MailboxId>,
        flags: Flags,
        is_discard: bool,
    ) -> Option<Change> {
        let mailbox = |copy: &EmailLocation| copy.mailbox;
        let is_visible = |copy: &&EmailLocation| !copy.flags.system.contains(SystemFlags::DELETED);
        let all: BTreeSet<MailboxId> = email.locations.iter().map(mailbox).collect();
        let visible: BTreeSet<MailboxId> =
            email.locations.iter().filter(is_visible).map(mailbox).collect();
        let add: Vec<MailboxId> = targets.difference(&visible).copied().collect();
        let mut remove = vec![source];
        let adds_flags = flags != Flags::default();
        let mut updates = Vec::from_iter(adds_flags.then_some((FlagUpdate::Add, flags)));
        // A target may hold a copy that is marked as deleted, and the next EXPUNGE would then lose
        // the email. Undeleting affects all copies, so the other deleted ones are removed.
        if add.iter().any(|target| all.contains(target)) {
            updates.push((FlagUpdate::Remove, Flags::system(SystemFlags::DELETED)));
            remove.extend(all.difference(&visible));
        }
        remove.retain(|mailbox| !targets.contains(mailbox));
        let moves = !add.is_empty() || !remove.is_empty();
        let update = EmailUpdate {
            message: email.message,
            flags: (!updates.is_empty()).then_some(updates),
            mailboxes: moves.then_some(MailboxesUpdate::Change { add, remove }),
        };
        (moves || adds_flags).then_some(Change { update, adds_flags, is_discard })
    }
}

/// Flags that any `keep` or `fileinto` sets and that the email lacks in `source`. `\Deleted` is
/// left out, because it would hide the email and let it be expunged.
fn new_flags(decision: &Decision, source: MailboxId) -> Flags {
    let mut flags = Flags::default();
    for name in decision.stores.iter().flat_map(|store| &store.flags) {
        if let Some(system) = SystemFlags::parse(name) {
            flags.system |= system;
        } else if let Ok(keyword) = Keyword::parse(name) {
            flags.insert_keyword(keyword);
        }
    }
    flags.system = flags.system - SystemFlags::DELETED;
    let mut copies = decision.email.locations.iter();
    if let Some(copy) = copies.find(|copy| copy.mailbox == source) {
        flags.system = flags.system - copy.flags.system;
        flags.keywords.retain(|keyword| !copy.flags.keywords.contains(keyword));
    }
    flags
}

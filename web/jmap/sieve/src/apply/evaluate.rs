//! Runs a script over stored emails. Only the actions `keep`, `fileinto` and `discard` are passed
//! on for execution.

use std::{collections::BTreeMap, sync::Arc};

use mailrook_jmap::{MethodError, MethodErrorType};
use mailrook_jmap_mail::store_error;
use mailrook_mime::parse_header_fields;
use mailrook_sieve::{
    ActionKind, ChainEntry, CompileErrors, CompileOptions, Envelope, Facts, Input, Limits, Message,
    Need, Outcome, Question, Run, Script, ScriptRef, SetCompiler, Store, Tz, compile, run,
};
use mailrook_sieve_store::ScriptSelection;
use mailrook_store_api::shard::EmailRecord;
use mailrook_types::{AccountId, SpecialUse, Uid};

use super::{filing::Mailboxes, page::PageEntry};
use crate::{SieveMethods, error::method_error};

/// Result of the script for the email at one UID.
pub(super) struct Verdict {
    pub(super) uid: Uid,
    /// Actions to execute; `None` if the email was skipped, or an error if it could not be read or
    /// the script failed.
    pub(super) decision: Option<Result<Decision, String>>,
}

/// Actions to execute for an email.
pub(super) struct Decision {
    pub(super) email: EmailRecord,
    pub(super) stores: Vec<Store>,
    pub(super) discards: bool,
}

/// Compiled script with all the data that it may need, so that running it needs no I/O.
pub(super) struct Evaluator {
    script: Arc<Script>,
    /// Source texts of the scripts that the main script may include.
    texts: BTreeMap<ScriptRef, Vec<u8>>,
    included: BTreeMap<ScriptRef, Result<Arc<Script>, CompileErrors>>,
    compiler: SetCompiler,
    mailboxes: Mailboxes,
    /// Address of the account.
    address: String,
    /// Recipient delimiters of the site.
    delimiters: String,
    limits: Limits,
    zone: Tz,
    /// Number of Sieve execution steps used for the current page of emails.
    steps: u64,
}

impl Evaluator {
    /// Compiles a script. The site's limits on redirects are not checked, as no redirect is
    /// executed.
    pub(super) async fn new(
        methods: &SieveMethods,
        account: AccountId,
        text: Vec<u8>,
        mailboxes: Mailboxes,
    ) -> Result<Evaluator, MethodError> {
        let compiled = methods.compute(move || compile(&text, &CompileOptions::default()));
        let script = compiled.await?.map_err(MethodError::invalid_arguments)?;
        let sieve = &methods.services.sieve;
        let mut texts = BTreeMap::new();
        if !script.includes().is_empty() {
            let own = sieve.snapshot(account, ScriptSelection::All).await;
            let own = own.map_err(method_error)?;
            for info in &own.sieve.scripts {
                let (global, name) = (false, info.name.clone());
                let text = own.text(info.id).unwrap_or_default();
                texts.insert(ScriptRef { global, name }, text.to_vec());
            }
            for shared in sieve.shared_scripts(None).await.map_err(store_error)? {
                let (global, name) = (true, shared.name);
                texts.insert(ScriptRef { global, name }, shared.text);
            }
        }
        let record = methods.services.directory.account_by_id(account).await;
        let record = record.map_err(store_error)?;
        let record = record.ok_or(MethodErrorType::AccountNotFound)?;
        let delimiters = methods.services.directory.recipient_delimiters().await;
        Ok(Evaluator {
            script: Arc::new(script),
            texts,
            included: BTreeMap::new(),
            compiler: SetCompiler::default(),
            mailboxes,
            address: record.address.to_string(),
            delimiters: delimiters.map_err(store_error)?.chars().collect(),
            limits: sieve.run_limits(),
            zone: sieve.config().time_zone.rules(),
            steps: 0,
        })
    }

    pub(super) fn needs_body(&self) -> bool {
        self.script.needs_body() || !self.script.includes().is_empty()
    }

    /// Runs the script for the leading emails of a page. Processes at least one, and stops once the
    /// total work reaches the limit for a single message.
    pub(super) fn run_page(&mut self, page: Vec<PageEntry>) -> Vec<Verdict> {
        let mut verdicts = Vec::new();
        for PageEntry { uid, email } in page {
            let decision = email.map(|email| self.decide(email.record, &email.prefix, &email.raw?));
            verdicts.push(Verdict { uid, decision });
            if self.steps >= self.limits.steps_max {
                break;
            }
        }
        verdicts
    }

    fn decide(
        &mut self,
        email: EmailRecord,
        prefix: &[u8],
        raw: &[u8],
    ) -> Result<Decision, String> {
        let size = u64::from(email.size).saturating_sub(prefix.len() as u64);
        let message = Message::parse(raw).with_size(size);
        // The envelope is what the topmost trace fields recorded (RFC 5321 §4.4).
        let header = [prefix, message.header()].concat();
        let from = trace_address(&header, "Return-Path", "<").unwrap_or_default();
        let to = trace_address(&header, "Received", "for <");
        let to = to.unwrap_or_else(|| self.address.clone());
        let zone = self.zone.clone();
        let envelope = Envelope { from: &from, to: &to, ..Envelope::default() };
        let (delimiters, address) = (self.delimiters.clone(), self.address.clone());
        let user = address.rsplit_once('@').map(|(user, _)| user);
        // With the time of receipt as `currentdate`, a repeated run decides the same.
        let mut input = Input::new(&message, envelope, email.received.as_secs());
        input.prefix = prefix;
        input.limits = self.limits;
        input.environment.zone = &zone;
        input.environment.subaddress_separators = &delimiters;
        input.environment.recipient_user = user.filter(|user| !user.contains('+')).unwrap_or("");
        let outcome = self.run_to_end(&input);
        if let Some(error) = outcome.error {
            return Err(error.to_string());
        }
        let mut decision = Decision { email, stores: Vec::new(), discards: false };
        for action in outcome.actions {
            match action.kind {
                ActionKind::Store(store) => decision.stores.push(store),
                ActionKind::Discard => decision.discards = true,
                _ => {}
            }
        }
        Ok(decision)
    }

    fn run_to_end(&mut self, input: &Input<'_>) -> Outcome {
        let script = Arc::clone(&self.script);
        let chain = [ChainEntry::new("applied", &script)];
        let (mut facts, mut rounds) = (Facts::default(), 0);
        // `run` bounds the number of rounds.
        loop {
            rounds += 1;
            let needs = match run(&chain, input, &mut facts) {
                Run::Done(outcome) => {
                    self.steps += outcome.steps * rounds;
                    return outcome;
                }
                Run::Needs(needs) => needs,
            };
            for need in needs {
                match need {
                    Need::Answer(question) => {
                        let answer = self.answer(&question);
                        facts.set_answer(question, answer);
                    }
                    Need::Script(reference) => {
                        let script = self.include(&reference);
                        facts.set_script(reference, script);
                    }
                }
            }
        }
    }

    fn answer(&self, question: &Question) -> bool {
        match question {
            Question::MailboxExists(name) => self.mailboxes.by_name(name).is_some(),
            Question::SpecialUseExists { mailbox, attribute } => {
                let special_use = SpecialUse::parse(attribute);
                let found = special_use.and_then(|wanted| self.mailboxes.by_use(wanted));
                let is_named = |name: &String| self.mailboxes.by_name(name) == found;
                found.is_some() && mailbox.as_ref().is_none_or(is_named)
            }
            // Delivery may have recorded this very email, which would make it its own duplicate.
            Question::Duplicate(_) => false,
        }
    }

    fn include(&mut self, reference: &ScriptRef) -> Option<Result<Arc<Script>, CompileErrors>> {
        let text = self.texts.get(reference)?;
        let compiled = || self.compiler.compile(text).map(Arc::new);
        let entry = self.included.entry(reference.clone());
        Some(entry.or_insert_with(compiled).clone())
    }
}

/// Address between `opening` and `>` in the first field with this name.
fn trace_address(header: &[u8], name: &str, opening: &str) -> Option<String> {
    let field = parse_header_fields(header).find(|field| field.has_name(name))?;
    let value = String::from_utf8_lossy(field.value);
    let (_, rest) = value.split_once(opening)?;
    Some(rest.split_once('>')?.0.to_owned())
}

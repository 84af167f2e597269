//! Searches in the trace and the audit log, and the logins of an account.

use std::time::Duration;

use mailrook_admin_api::{
    AccountLoginsInfo, AdminReply, AdminRequest, AuditEntryInfo, FailedLoginInfo, LoginInfo,
    MessageTrace, QueueEntryName, RecipientOutcomeInfo, TRACED_MESSAGES_MAX, TraceClientInfo,
    TraceEventInfo, TraceReply, TraceRequest, TraceResult, TraceRetention, TraceStepInfo,
};
use mailrook_auth::account_logins;
use mailrook_directory::former_addresses::FormerIndex;
use mailrook_directory::subaddress::{subaddress_owner, subaddress_owners};
use mailrook_shared_state::policies;
use mailrook_trace::{
    Actor, AuditEntry, AuditOutcome, RETENTION_DAYS_MAX, RecipientOutcome, SubaddressOwners,
    TraceEvent, TraceQuery, TraceSettings, read_audit, search_visible,
};
use mailrook_types::{Address, Domain, Timestamp};
use tokio::time::timeout;

use super::{
    access::DomainScope,
    legal_hold_checks::without_legal_holds,
    operator::Operator,
    request_handler::{AdminError, AdminResult, RequestHandler},
};

/// Maximum length of a query; longer than any address or `Message-ID` that the trace keeps.
const QUERY_BYTES_MAX: usize = 400;

/// Number of audit entries at which a result page is full.
const AUDIT_PAGE: usize = 100;

/// Timeout for looking up alias domains. The audit log must be readable without the directory.
const ALIASES_TIMEOUT: Duration = Duration::from_secs(2);

impl RequestHandler {
    /// Handles a request. Searches match and return only what the caller may see.
    pub(super) async fn handle_trace(
        &self,
        by: Operator<'_>,
        request: TraceRequest,
    ) -> AdminResult {
        let scope = by.scope;
        let reply = match request {
            TraceRequest::Search { query, subject, since_ms, until_ms, limit } => {
                if !(1..=TRACED_MESSAGES_MAX).contains(&limit) {
                    let text = format!("the limit must be between 1 and {TRACED_MESSAGES_MAX}");
                    return Err(AdminError::Invalid(text));
                }
                let subject = subject_words(subject)?;
                let query = TraceQuery {
                    terms: match query.trim().is_empty() && !subject.is_empty() {
                        true => Vec::new(),
                        false => self.search_terms(scope, &query).await?,
                    },
                    subject,
                    since: since_ms.map(Timestamp),
                    until: until_ms.map(Timestamp),
                    limit: limit as usize,
                };
                TraceReply::Trace(self.search_trace(scope, &query).await?)
            }
            TraceRequest::Retention { days } => {
                TraceReply::Retention(self.set_trace_retention(days).await?)
            }
            TraceRequest::Logins { address } => TraceReply::Logins(self.logins(&address).await?),
            TraceRequest::Audit { text, since_ms, until_ms } => {
                let text = text.unwrap_or_default().trim().to_lowercase();
                let (since, until) = (since_ms.map(Timestamp), until_ms.map(Timestamp));
                let mut texts = self.in_all_domains(&text).await;
                let former = timeout(ALIASES_TIMEOUT, self.former_names(scope, &text)).await;
                let former = former.ok().and_then(Result::ok).unwrap_or_default();
                texts.push(text);
                let visible = |entry: &AuditEntry| match by.has_site_role {
                    true => Some(audit_entry_info(entry)),
                    false => scope.visible_entry(without_legal_holds(audit_entry_info(entry))?),
                };
                let select = |entry: &AuditEntry| {
                    visible(entry).is_some_and(|entry| {
                        texts.iter().any(|text| contains(&entry, text))
                            || names_any(&entry, &former)
                    })
                };
                let page = read_audit(&*self.tables, since, until, AUDIT_PAGE, select).await?;
                TraceReply::Audit {
                    entries: page.entries.iter().filter_map(visible).collect(),
                    next_until_ms: page.unread_until.map(|until| until.0),
                }
            }
        };
        let trace_reply = Box::new(reply);
        Ok(AdminReply::Trace { trace_reply })
    }

    /// Returns the search terms for each possible interpretation of a query.
    async fn search_terms(
        &self,
        scope: &DomainScope,
        query: &str,
    ) -> Result<Vec<String>, AdminError> {
        let mut terms = spellings(query)?;
        let others = self.in_all_domains(&terms[terms.len() - 1]).await;
        let former = self.former_names(scope, &terms[terms.len() - 1]).await?;
        terms.extend(others.into_iter().chain(former));
        let id = match QueueEntryName::parse(&terms[0].to_lowercase()) {
            Ok(QueueEntryName::Message(message)) => message,
            Ok(QueueEntryName::Job(job)) => job.message(),
            Err(_) => return Ok(terms),
        };
        terms.push(id.to_string());
        // The trace learns the queue ID at the first delivery attempt.
        let show = AdminRequest::queue_show(id);
        match Box::pin(self.handle_queue(show.request)).await {
            Ok(reply) => terms.push(show.decoder.decode(reply)?.log_id),
            // The search reports an unavailable shard.
            Err(AdminError::Refused(_) | AdminError::Unavailable(_)) => {}
            Err(error) => return Err(error),
        }
        Ok(terms)
    }

    /// Returns an address under each name of its domain, including a name from before a rename.
    /// Returns nothing for other text.
    async fn in_all_domains(&self, text: &str) -> Vec<String> {
        let Ok(address) = Address::parse(text) else {
            return Vec::new();
        };
        match timeout(ALIASES_TIMEOUT, self.address_in_all_domains(&address)).await {
            Ok(Ok(all)) => all.iter().map(Address::to_string).collect(),
            _ => Vec::new(),
        }
    }

    /// Returns the former addresses of the account at this address, under each name of its domain.
    /// Returns nothing outside the scope, where a match would reveal another domain's renames.
    async fn former_names(
        &self,
        scope: &DomainScope,
        text: &str,
    ) -> Result<Vec<String>, AdminError> {
        let (directory, mut names) = (&*self.directory, Vec::new());
        let Some(address) = Address::parse(text).ok().filter(|of| scope.contains(&of.domain))
        else {
            return Ok(names);
        };
        // A search for one subaddress does not find the rest of the account's mail.
        if subaddress_owner(directory, &address).await?.is_some() {
            return Ok(names);
        }
        let index = FormerIndex::cache().get(directory).await?;
        for name in &Box::pin(index.of_address(directory, &address)).await? {
            names.extend(self.address_in_all_domains(name).await?.iter().map(Address::to_string));
        }
        Ok(names)
    }

    async fn search_trace(
        &self,
        scope: &DomainScope,
        query: &TraceQuery,
    ) -> Result<TraceResult, AdminError> {
        let visible = |event| scope.visible_event(event);
        let directory = &*self.directory;
        let owners: &SubaddressOwners<'_> =
            &|addresses| Box::pin(subaddress_owners(directory, addresses));
        let mut found = search_visible(&*self.tables, query, &visible, owners).await?;
        found.messages.retain_mut(|message| {
            scope.narrow_trace(&mut message.events);
            !message.events.is_empty()
        });
        let retention_days = self.trace_retention().await?;
        let [dropped_events, dropped_refusals] = found.dropped;
        let messages = found.messages.into_iter().map(|message| MessageTrace {
            outcomes: message.outcomes().into_iter().map(outcome_info).collect(),
            log_id: message.id,
            events: message.events.into_iter().map(event_info).collect(),
        });
        Ok(TraceResult {
            messages: messages.collect(),
            more: found.has_more,
            incomplete: found.is_incomplete,
            dropped_events,
            dropped_refusals,
            retention_days,
        })
    }

    async fn trace_retention(&self) -> Result<u32, AdminError> {
        let stored = policies::get::<TraceSettings>(&*self.directory, TraceSettings::key());
        let settings = stored.await?.map(|stored| stored.value);
        Ok(settings.unwrap_or_default().retention_days)
    }

    async fn set_trace_retention(&self, days: Option<u32>) -> Result<TraceRetention, AdminError> {
        let current = self.trace_retention().await?;
        let retention_days = days.unwrap_or(current);
        if retention_days > RETENTION_DAYS_MAX {
            let text = format!("trace events can be kept for at most {RETENTION_DAYS_MAX} days");
            return Err(AdminError::Invalid(text));
        }
        let changed = retention_days != current;
        if changed {
            let change = policies::put(TraceSettings::key(), &TraceSettings { retention_days });
            policies::change(&*self.directory, vec![change]).await??;
        }
        Ok(TraceRetention { retention_days, changed })
    }

    async fn logins(&self, address: &Address) -> Result<AccountLoginsInfo, AdminError> {
        let account = self.known_account(address).await?.id;
        let logins = account_logins(&*self.tables, account).await?;
        let last = logins.last.into_iter().map(|login| LoginInfo {
            at: login.at.rfc3339(),
            protocol: login.protocol,
            client: login.client,
            credential: login.detail,
        });
        let failed = logins.failed.into_iter().map(|login| FailedLoginInfo {
            at: login.at.rfc3339(),
            protocol: login.protocol,
            client: login.client,
            cause: login.detail,
            count: login.count,
        });
        Ok(AccountLoginsInfo { last: last.collect(), failed: failed.collect() })
    }
}

/// Returns the query without surrounding punctuation, followed by its canonical form if it has one.
fn spellings(query: &str) -> Result<Vec<String>, AdminError> {
    let query = query.trim_start_matches('\u{feff}').trim();
    let inner = query.rsplit_once('<').and_then(|(_, rest)| rest.split_once('>'));
    let bare = inner.map_or(query, |(inner, _)| inner).trim();
    let ip = bare.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
    let bare = ip.unwrap_or(bare);
    let is_pattern = bare.starts_with('*') && !bare.starts_with("*@");
    if bare.is_empty() || is_pattern || bare.len() > QUERY_BYTES_MAX || bare.contains(' ') {
        return Err(AdminError::Invalid(
            "specify one whole address, domain, Message-ID, log ID, queue ID or IP address, or \
             search by subject"
                .to_owned(),
        ));
    }
    let name = bare.trim_start_matches(['*', '@']).trim_end_matches('.');
    let canonical = match name.parse::<std::net::IpAddr>() {
        Ok(ip) => Some(ip.to_canonical().to_string()),
        Err(_) if name.contains('@') => Address::parse_lenient(name).ok().map(|to| to.to_string()),
        Err(_) => Domain::parse_lenient(name).ok().map(|name| name.to_string()),
    };
    Ok([bare.to_owned()].into_iter().chain(canonical).collect())
}

/// Checks the words of a search by subject. Returns empty text if there is no such search.
fn subject_words(subject: Option<String>) -> Result<String, AdminError> {
    match subject {
        Some(text) if text.len() > QUERY_BYTES_MAX || !text.contains(char::is_alphanumeric) => {
            Err(AdminError::Invalid(format!(
                "specify at least one word of the subject, and at most {QUERY_BYTES_MAX} bytes"
            )))
        }
        subject => Ok(subject.unwrap_or_default()),
    }
}

fn outcome_info(outcome: RecipientOutcome) -> RecipientOutcomeInfo {
    RecipientOutcomeInfo {
        recipient: outcome.recipient,
        outcome: outcome.state.as_str().to_owned(),
        detail: outcome.detail,
    }
}

fn event_info((node, event): (String, TraceEvent)) -> TraceEventInfo {
    let steps = event.steps.into_iter().map(|step| TraceStepInfo {
        step: step.topic.into_owned(),
        recipient: step.address,
        text: step.text,
    });
    TraceEventInfo {
        at: event.at.rfc3339(),
        node,
        log_id: event.id,
        queue_id: event.queue_id,
        client: event.client.map(|client| TraceClientInfo {
            service: client.service.into_owned(),
            ip: client.ip,
            helo: client.helo,
            tls: client.tls.map(String::from),
            user: client.user,
        }),
        sender: event.sender,
        author: event.author,
        message_id: event.message_id,
        subject: event.subject,
        bytes: event.size,
        steps: steps.collect(),
    }
}

fn audit_entry_info(entry: &AuditEntry) -> AuditEntryInfo {
    let (actor, login_user, login_user_verified) = match &entry.actor {
        Actor::Unix { user, login, is_login_verified } => {
            (user.clone(), login.clone(), *is_login_verified)
        }
        Actor::Token(ip) => (format!("token from {ip}"), None, false),
        Actor::Administrator { name, client } => (format!("{name} from {client}"), None, false),
        Actor::NamedToken { name, client } => (format!("token {name} from {client}"), None, false),
        Actor::Anonymous(ip) => (format!("anonymous from {ip}"), None, false),
    };
    let (outcome, error) = match &entry.outcome {
        AuditOutcome::Started => ("started", None),
        AuditOutcome::Done => ("done", None),
        AuditOutcome::Refused(why) => ("refused", Some(why.clone())),
        AuditOutcome::Failed(why) => ("failed", Some(why.clone())),
    };
    AuditEntryInfo {
        at: entry.at.rfc3339(),
        node: entry.node.clone(),
        actor,
        login_user,
        login_user_verified,
        command: entry.command.clone(),
        subject: entry.subject.clone(),
        outcome: outcome.to_owned(),
        error,
    }
}

/// True if a field of the entry contains the text, which is in lower case. The command also matches
/// as it is typed, with spaces.
fn contains(entry: &AuditEntryInfo, text: &str) -> bool {
    let typed = entry.command.replace('-', " ");
    let optional = [&entry.login_user, &entry.subject, &entry.error];
    [&entry.node, &entry.actor, &entry.command, &typed, &entry.outcome]
        .into_iter()
        .chain(optional.into_iter().flatten())
        .any(|field| field.to_lowercase().contains(text))
}

/// True if the entry has one of these lower-case addresses as a whole, not as a part of another.
fn names_any(entry: &AuditEntryInfo, addresses: &[String]) -> bool {
    let is_separator = |c: char| c.is_whitespace() || "\"`<>()[],;:".contains(c);
    let fields = [&entry.subject, &entry.error].into_iter().flatten().chain([&entry.actor]);
    let mut words = fields.flat_map(|field| field.split(is_separator));
    !addresses.is_empty() && words.any(|word| addresses.contains(&word.to_lowercase()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trace_query_is_taken_as_people_type_it() {
        for (typed, meant) in [
            (" Ann Lee <ann@Example.test.> ", "ann@example.test"),
            ("ann@bücher.test", "ann@xn--bcher-kva.test"),
            ("@Example.test", "example.test"),
            ("*@example.test", "example.test"),
            ("Message-ID: <a$1@[10.0.0.1]>", "a$1@[10.0.0.1]"),
            ("[2001:DB8:0::1]", "2001:db8::1"),
            ("\u{feff}5kx0c2m9rt.1", "5kx0c2m9rt.1"),
        ] {
            let terms = spellings(typed).unwrap();
            assert!(terms.iter().any(|term| term == meant), "{terms:?}");
        }
        for wrong in ["", "<>", "the invoice", "*.example.test"] {
            assert!(spellings(wrong).is_err(), "{wrong}");
        }
    }
}

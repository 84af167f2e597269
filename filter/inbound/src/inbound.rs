//! Filtering of inbound mail: collects evidence, applies the rules and reaches a verdict.

use std::{cmp::max_by_key, net::IpAddr, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::future::join_all;
use mailrook_config::GreylistScopeConfig;
use mailrook_dns::{dns_list::ReverseDnsStatus, resolve::LookupError};
use mailrook_hooks::smtp_filter::{
    FilterResult, MessageVerdict, ReceivedMessage, SenderAuthentication,
};
use mailrook_mailauth::{AuthenticationResults, SpfIdentity, SpfOutcome, SpfResult, remove_fields};
use mailrook_mime::{HeaderField, parse_header_fields};
use mailrook_smtp_proto::{EnhancedCode, ReplyCode, SmtpReply};
use mailrook_types::ReversePath;
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use crate::{
    GreylistDecision, ReputationRecord, ReputationSubject, SpamScore,
    assessment::{MessageAssessment, RejectedMessage},
    background_task::BackgroundTask,
    classification::MessageClassifications,
    client_lookup::{ClientLookup, DnsListQuery, DnsListResult, query_dns_lists},
    dmarc_report,
    exemption::{self, Findings},
    filter::FilterState,
    hook_adapter::HelloDetails,
    metrics::count,
    rule::{self, dmarc::DmarcConsequence},
    spam_report::SpamReport,
    standing::{RecipientHistories, StandingQuery, Standings},
};

/// Maximum greeting delay for an ordinary client. DNS lookups usually take tens of milliseconds.
const GREETING_DELAY_MAX: Duration = Duration::from_millis(500);

/// Score at which greylisting applies: two minor misconfigurations, or one serious one.
const SUSPICIOUS_SCORE_MIN: SpamScore = SpamScore(20);

/// Score of the rules that no standing overrides, such as that of the GTUBE test string.
const CONCLUSIVE_SCORE_MIN: SpamScore = SpamScore(900);

/// Inbound connection from a remote host.
pub(crate) struct InboundConnection {
    pub(crate) address: IpAddr,
    /// False if the sender may have made up `address`, whose reputation then must not change.
    is_address_certain: bool,
    client_lookup: BackgroundTask<ClientLookup>,
    pub(crate) spoke_early: bool,
    /// True if an allow rule may apply, so that a blocklist rejection is postponed until the
    /// message has been received.
    pub(crate) may_be_exempt: bool,
    /// True if this was a gateway's connection. A rejection would then cause backscatter, and
    /// greylisting would test only the gateway.
    pub(crate) is_behind_gateway: bool,
    /// Set after MAIL.
    pub(crate) spf: Option<PendingSpf>,
}

/// SPF check in progress.
pub(crate) struct PendingSpf {
    answer: BackgroundTask<SpfOutcome>,
    /// Result to use if the check does not finish in time.
    unknown: SpfOutcome,
}

impl PendingSpf {
    /// True if the client is authorized for the sender, not just for its HELO name.
    pub(crate) async fn passes_within(&mut self, time_limit: Duration) -> bool {
        let spf = self.result_within(time_limit).await;
        spf.identity == SpfIdentity::MailFrom && spf.result == SpfResult::Pass
    }

    async fn result_within(&mut self, time_limit: Duration) -> SpfOutcome {
        let answer = timeout(time_limit, self.answer.result()).await;
        answer.ok().flatten().unwrap_or(&self.unknown).clone()
    }
}

/// Evidence about a message.
struct MessageEvidence {
    verdict: AuthenticationResults,
    client_lookup: Option<ClientLookup>,
    /// DNS list results for the message's domains.
    lists: Vec<DnsListResult>,
    /// Reputation of the domain responsible for the message. `None` if there is none, or the shared
    /// tables are unreachable.
    record: Option<ReputationRecord>,
    classification: MessageClassifications,
    histories: RecipientHistories,
}

impl MessageEvidence {
    /// True if the message is from a mailing list and authenticated by some domain.
    fn is_by_list(&self, message: &ReceivedMessage<'_>) -> bool {
        rule::authentication::responsible_domain(&self.verdict).is_some()
            && parse_header_fields(&message.octets).any(|field| field.has_name("List-Id"))
    }

    /// True if the message is from a mailing list whose domain has a good reputation.
    fn is_by_good_list(&self, message: &ReceivedMessage<'_>) -> bool {
        self.record.is_some_and(ReputationRecord::is_good) && self.is_by_list(message)
    }

    /// Decides which accounts get the message in Junk, and whether it may be forwarded.
    /// `score_of_rules` excludes the classifier's score, which differs between accounts.
    /// `is_disowned` is true if a DMARC failure sends the message to Junk.
    fn decide_junk(
        &self,
        state: &FilterState,
        score_of_rules: SpamScore,
        is_disowned: bool,
        assessment: &mut MessageAssessment,
    ) {
        let has_points = |words: SpamScore| score_of_rules + words >= state.spam_threshold();
        let is_junk = |words| is_disowned || has_points(words);
        let accounts = assessment.accounts.iter().copied();
        let junk = accounts.filter(|account| is_junk(self.classification.for_account(*account)));
        let instructions = &mut assessment.instructions;
        instructions.junk_accounts = junk.collect();
        // Forwarding depends on the site model's verdict, which the next hop would see.
        let of_site = self.classification.for_site();
        instructions.is_junk_for_all = instructions.junk_accounts.len()
            == assessment.accounts.len()
            && (is_junk(of_site) || !assessment.is_forwarded);
        // RFC 9989 §7.4: a DMARC failure alone is no reason to reject. Mailing lists and forwarders
        // authenticate with their own domain, and unsubscribe recipients whose mail bounces. For
        // other messages no domain takes responsibility.
        let is_vouched = rule::authentication::responsible_domain(&self.verdict).is_some();
        assessment.forbid_forwarding =
            has_points(self.classification.for_forwarding()) || (is_disowned && !is_vouched);
    }

    /// True if the client is on a DNS list that is configured to reject.
    fn is_client_refused(&self) -> bool {
        let lookup = self.client_lookup.as_ref();
        lookup.is_some_and(|lookup| lookup.refusing_list().is_some())
    }

    /// Finds the recipients' standings. Trust overrides the score, but neither DMARC nor a DNS list
    /// that rejects.
    async fn standings(
        &self,
        state: &FilterState,
        octets: &[u8],
        score_of_rules: SpamScore,
        is_disowned: bool,
        assessment: &MessageAssessment,
    ) -> Standings {
        let is_suspicious = assessment.report.score() >= SUSPICIOUS_SCORE_MIN
            || matches!(state.settings.greylist, GreylistScopeConfig::All);
        let query = StandingQuery {
            octets,
            results: &self.verdict,
            text: self.classification.text.as_ref(),
            content: self.classification.content.as_deref(),
            is_reputable: self.record.is_some_and(ReputationRecord::is_good),
            histories: &self.histories,
            suspecting: match is_suspicious {
                true => assessment.accounts.clone(),
                false => assessment.instructions.junk_accounts.clone(),
            },
        };
        let mut standings = query.run(state).await;
        if is_disowned || self.is_client_refused() || score_of_rules >= CONCLUSIVE_SCORE_MIN {
            standings.by_account.retain(|_, of| !of.is_trusted());
        }
        standings
    }

    /// True if the message has no responsible domain because the sender's domain names do not
    /// resolve, although DNS is working. Spammers could otherwise exploit such names. A sender with
    /// a temporary DNS outage will retry.
    fn has_unresolvable_sender(&self) -> bool {
        let lookup = self.client_lookup.as_ref();
        let dns_answers =
            lookup.is_some_and(|lookup| !matches!(lookup.name, ReverseDnsStatus::LookupFailed(_)));
        dns_answers
            && self.verdict.spf.result == SpfResult::TempError
            && rule::authentication::responsible_domain(&self.verdict).is_none()
    }
}

impl InboundConnection {
    pub(crate) fn new(state: &Arc<FilterState>, address: IpAddr) -> InboundConnection {
        let state = Arc::clone(state);
        let lookup = BackgroundTask::spawn(async move {
            let time_limit = state.dns.lookup_timeout();
            let (dns, reputation) = (&*state.dns, &state.reputation);
            ClientLookup::look_up(address, &state.settings, dns, time_limit, reputation).await
        });
        InboundConnection::with_lookup(address, lookup)
    }

    /// Creates the connection of a gateway's client that has one of several addresses. It gets the
    /// score of the worst, and no SPF check.
    pub(crate) fn for_worst_of(
        state: &Arc<FilterState>,
        first: IpAddr,
        others: &[IpAddr],
    ) -> InboundConnection {
        let (state, others) = (Arc::clone(state), others.to_vec());
        let lookup = BackgroundTask::spawn(async move {
            let (dns, time_limit) = (&*state.dns, state.dns.lookup_timeout());
            let (settings, reputation) = (&state.settings, &state.reputation);
            let mut lookups = Vec::new();
            for address in others {
                lookups.push(ClientLookup::look_up(address, settings, dns, time_limit, reputation));
            }
            let first = ClientLookup::look_up(first, settings, dns, time_limit, reputation);
            let (first, others) = futures::join!(first, join_all(lookups));
            others.into_iter().fold(first, |worst, next| max_by_key(worst, next, badness))
        });
        InboundConnection {
            is_address_certain: false,
            is_behind_gateway: true,
            ..InboundConnection::with_lookup(first, lookup)
        }
    }

    fn with_lookup(address: IpAddr, lookup: BackgroundTask<ClientLookup>) -> InboundConnection {
        InboundConnection {
            address,
            is_address_certain: true,
            client_lookup: lookup,
            spoke_early: false,
            may_be_exempt: false,
            is_behind_gateway: false,
            spf: None,
        }
    }

    /// Checks the client before the greeting.
    pub(crate) async fn check_client(&mut self, state: &FilterState) -> FilterResult {
        let Ok(Some(lookup)) = timeout(GREETING_DELAY_MAX, self.client_lookup.result()).await
        else {
            return Ok(());
        };
        if !self.may_be_exempt
            && let Some(refused) = refused_by_list(state, self.address, lookup)
        {
            return Err(refused);
        }
        if lookup.is_suspicious() {
            sleep(state.settings.greeting_pause.0).await;
        }
        Ok(())
    }

    /// Starts the SPF check, which runs while the recipients and message arrive.
    pub(crate) fn start_spf(&mut self, state: &Arc<FilterState>, hello: String, from: ReversePath) {
        let (state, address) = (Arc::clone(state), self.address);
        let unknown = SpfOutcome::timed_out(address, &hello, &from);
        let spf = async move { state.authenticator.check_spf(address, &hello, &from).await };
        self.spf = Some(PendingSpf { answer: BackgroundTask::spawn(spf), unknown });
    }

    /// Host name of the client, if it is confirmed.
    pub(crate) async fn confirmed_name(&mut self) -> Option<String> {
        match &self.client_lookup.result().await?.name {
            ReverseDnsStatus::Confirmed(name) => Some(name.to_string()),
            _ => None,
        }
    }

    /// Collects the evidence about a message and applies the scoring rules.
    pub(crate) async fn judge(
        &mut self,
        state: &FilterState,
        hello: Option<&HelloDetails>,
        message: &ReceivedMessage<'_>,
    ) -> Result<MessageAssessment, Box<RejectedMessage>> {
        let mut assessment = MessageAssessment::new(message);
        let evidence = self.gather_evidence(state, message, &assessment).await;
        let verdict = &evidence.verdict;
        trace_authentication(state, verdict);
        let domain = rule::authentication::responsible_domain(verdict);
        let address = self.is_address_certain.then_some(self.address);
        assessment.reputation_subjects = ReputationSubject::all_of(domain, address);
        let lookup = evidence.client_lookup.as_ref();
        let exempt = message.exemptions.map(|of| of.exemption(verdict));
        let exempt = exempt.unwrap_or_default();
        if !exempt.is_for_any
            && !self.is_behind_gateway
            && let Some(refused) =
                lookup.and_then(|lookup| refused_by_list(state, self.address, lookup))
        {
            return Err(assessment.reject(exemption::refusal(&exempt, refused), "listed"));
        }
        let consequence =
            self.apply_rules(state, hello, &evidence, message, &mut assessment.report);
        let score_of_rules = assessment.report.score();
        let classification = &evidence.classification;
        classification.add_to_report(&mut assessment.report);
        let by_list = evidence.is_by_list(message);
        let received = message.received;
        let record_dmarc_result = || {
            dmarc_report::record_dmarc_result(state, verdict, &consequence, by_list, received);
        };
        match &consequence {
            DmarcConsequence::Refuse(reply) => {
                record_dmarc_result();
                count(&state.metrics.refused_by_dmarc);
                let refusal = MessageVerdict::Refuse(reply.clone());
                return Err(assessment.reject(refusal, "fails DMARC"));
            }
            DmarcConsequence::Defer(reply) => {
                count(&state.metrics.deferred_by_dmarc);
                let deferral = MessageVerdict::Refuse(reply.clone());
                return Err(assessment.reject(deferral, "DMARC temperror"));
            }
            DmarcConsequence::Junk | DmarcConsequence::Nothing => {}
        }
        let is_disowned = consequence == DmarcConsequence::Junk;
        evidence.decide_junk(state, score_of_rules, is_disowned, &mut assessment);
        let octets = &message.octets;
        let standings =
            evidence.standings(state, octets, score_of_rules, is_disowned, &assessment).await;
        assessment.personal.standings = standings;
        assessment.personal.classifications = evidence.classification.account_reports();
        let is_refused = is_refused_by_score(state, message, assessment.report.score())
            || evidence.is_client_refused();
        let is_wanted = assessment.personal.trusting_accounts() > 0;
        let is_ham_by_rules = score_of_rules < state.spam_threshold()
            && !is_refused_by_score(state, message, score_of_rules)
            && !is_disowned
            && !evidence.is_client_refused();
        if exempt.is_for_any {
            exemption::apply(&exempt, Findings { is_refused, is_disowned }, &mut assessment);
        } else if is_refused && (self.is_behind_gateway || is_wanted) {
            assessment.mark_as_spam();
        } else if is_refused {
            record_dmarc_result();
            count(&state.metrics.refused_by_score);
            if !exempt.awaits_proof && !is_ham_by_rules {
                let subjects = assessment.reputation_subjects.clone();
                state.reputation.record_message(subjects, true);
            }
            let refusal = exemption::refusal(&exempt, junk_refusal());
            return Err(assessment.reject(refusal, "score too high"));
        }
        assessment.is_ham_by_rules = is_ham_by_rules;
        assessment.apply_standings();
        let is_expected = exempt.is_for_all || assessment.is_trusted_by_all();
        let report = &mut assessment.report;
        if !is_expected
            && !self.is_behind_gateway
            // A local program may never retry.
            && !self.address.is_loopback()
            && let Err(reply) = self.check_greylist(state, &evidence, message, report).await
        {
            return Err(assessment.reject(MessageVerdict::Refuse(reply), "greylisted"));
        }
        record_dmarc_result();
        let keeps_tags = self.is_behind_gateway;
        add_authentication(state, message, evidence.verdict, keeps_tags, &mut assessment);
        Ok(assessment)
    }

    /// Applies all rules except the classifier, and returns the consequence of the author domain's DMARC policy.
    fn apply_rules(
        &self,
        state: &FilterState,
        hello: Option<&HelloDetails>,
        evidence: &MessageEvidence,
        message: &ReceivedMessage<'_>,
        report: &mut SpamReport,
    ) -> DmarcConsequence {
        let MessageEvidence { verdict, client_lookup: lookup, .. } = evidence;
        let unknown = ReverseDnsStatus::LookupFailed(LookupError::Timeout);
        let client = rule::client::ClientFacts {
            name: lookup.as_ref().map_or(&unknown, |lookup| &lookup.name),
            hello_is_name: hello.is_none_or(|hello| hello.is_well_formed),
            spoke_early: self.spoke_early,
        };
        rule::client::score_client(&client, report);
        rule::authentication::score_authentication(verdict, report);
        rule::header::score_header(&message.octets, verdict.dmarc.author_domain.is_some(), report);
        let of_client = lookup.iter().flat_map(|lookup| &lookup.lists);
        let lists: Vec<DnsListResult> = of_client.chain(&evidence.lists).cloned().collect();
        rule::dns_lists::score_dns_lists(&lists, report);
        let domain = rule::authentication::responsible_domain(verdict);
        if !ReputationSubject::all_of(domain, Some(self.address)).is_empty() {
            let network = lookup.as_ref().and_then(|lookup| lookup.reputation);
            rule::reputation::score_reputation(evidence.record, network, report);
        }
        let settings = &state.settings;
        let recipients = message.recipients.iter();
        let domains = recipients.map(|recipient| &recipient.address.domain);
        let forwarders = &settings.forwarders;
        rule::impersonation::score_impersonation(
            &message.octets,
            domains,
            verdict,
            forwarders,
            report,
        );
        let is_by_good_list = evidence.is_by_good_list(message);
        if let Some(content) = &evidence.classification.content {
            let colleagues = state.colleagues.index();
            rule::content::score_content(
                content,
                message,
                verdict,
                &colleagues,
                is_by_good_list,
                report,
            );
        } else {
            rule::content::score_unparsed(&message.octets, report);
        }
        let never_rejects = self.is_behind_gateway || is_by_good_list;
        rule::dmarc::apply_dmarc_policy(verdict, settings.dmarc, forwarders, never_rejects, report)
    }

    async fn gather_evidence(
        &mut self,
        state: &FilterState,
        message: &ReceivedMessage<'_>,
        assessment: &MessageAssessment,
    ) -> MessageEvidence {
        let (lookup, spf) = (&mut self.client_lookup, &mut self.spf);
        let authenticated = async {
            let time_limit = state.dns.lookup_timeout();
            let spf = async {
                match spf {
                    Some(spf) => spf.result_within(time_limit).await,
                    None => SpfOutcome::default(),
                }
            };
            let authenticator = &state.authenticator;
            let verdict = authenticator.verify_within(time_limit, &message.octets, spf);
            let verdict = verdict.await;
            let domains = rule::authentication::named_domains(&verdict);
            let responsible = rule::authentication::responsible_domain(&verdict);
            let responsible = ReputationSubject::all_of(responsible, None).pop();
            let (lists, record) = futures::join!(
                query_dns_lists(
                    &state.settings,
                    &*state.dns,
                    // These lookups get their own timeout, because names chosen by the sender may
                    // have exhausted the first one.
                    state.dns.lookup_timeout() / 2,
                    DnsListQuery::Domains(&domains)
                ),
                async {
                    match &responsible {
                        Some(domain) => state.reputation.lookup(domain).await.ok(),
                        None => None,
                    }
                }
            );
            (verdict, lists, record)
        };
        let ((verdict, lists, record), classifications, histories, lookup) = futures::join!(
            authenticated,
            async {
                match is_for_abuse_contact(message) {
                    true => MessageClassifications::none(),
                    false => {
                        state.colleagues.refresh_if_due().await;
                        MessageClassifications::gather(state, &message.octets, assessment).await
                    }
                }
            },
            state.histories.read_all(assessment.accounts.clone()),
            lookup.result()
        );
        MessageEvidence {
            verdict,
            client_lookup: lookup.cloned(),
            lists,
            record,
            classification: classifications,
            histories,
        }
    }

    /// Defers suspicious mail, unless a domain with a good reputation authenticates it.
    async fn check_greylist(
        &self,
        state: &FilterState,
        evidence: &MessageEvidence,
        message: &ReceivedMessage<'_>,
        report: &mut SpamReport,
    ) -> Result<(), SmtpReply> {
        let is_known = evidence.record.is_some_and(ReputationRecord::is_good);
        let concerned = match state.settings.greylist {
            GreylistScopeConfig::Never => false,
            GreylistScopeConfig::Suspicious => {
                !is_known
                    && (report.score() >= SUSPICIOUS_SCORE_MIN
                        || evidence.has_unresolvable_sender())
            }
            GreylistScopeConfig::All => !is_known,
        };
        if !concerned {
            return Ok(());
        }
        let sender = rule::authentication::sending_domain(&evidence.verdict);
        let origin = match sender {
            Some(domain) => ReputationSubject::Domain(domain.clone()),
            None => ReputationSubject::network_of(self.address),
        };
        let from = message.mail.reverse_path.to_string().to_lowercase();
        let to = message.recipients.iter();
        let to: Vec<String> =
            to.map(|recipient| recipient.address.to_lowercase().to_string()).collect();
        match state.greylist.check(&origin, &from, &to).await {
            Ok(GreylistDecision::Defer) => {
                count(&state.metrics.greylisted);
                Err(greylist_deferral())
            }
            Ok(GreylistDecision::RetryAccepted) => {
                count(&state.metrics.greylist_passed);
                report.add_note("greylist", "passed");
                Ok(())
            }
            Ok(GreylistDecision::Known) => {
                report.add_note("greylist", "known");
                Ok(())
            }
            Err(error) => {
                warn!(%error, "cannot reach the greylist: accepting mail without it");
                report.add_unknown("greylist");
                Ok(())
            }
        }
    }

    /// Writes the spam report, and returns the verdict.
    pub(crate) fn finish(
        state: &FilterState,
        client: IpAddr,
        mut assessment: MessageAssessment,
        message: &ReceivedMessage<'_>,
    ) -> MessageVerdict {
        assessment.add_status_fields(state.spam_threshold());
        let is_junk = assessment.instructions.is_junk_for_all;
        let is_refused =
            assessment.is_forwarded && assessment.instructions.forwarding_refusal.is_some();
        let is_quarantined = assessment.instructions.quarantine.is_some();
        let counts_as_junk = is_junk || is_refused || is_quarantined;
        // The classifier's mistakes would otherwise reinforce themselves.
        let is_by_classifier = counts_as_junk && assessment.is_ham_by_rules && !is_quarantined;
        let MessageAssessment { report, mut instructions, reputation_subjects: origins, .. } =
            assessment;
        if !is_by_classifier {
            state.reputation.record_message(origins, counts_as_junk);
        }
        count(match counts_as_junk {
            true => &state.metrics.junk,
            false => &state.metrics.accepted,
        });
        if report.has_unknown() {
            count(&state.metrics.failed_open);
        }
        let outcome = match counts_as_junk {
            true if is_quarantined => "quarantined",
            true => "junk",
            false => "accepted",
        };
        let from = &message.mail.reverse_path;
        let (score, tests) = (report.score(), report.matched_rules());
        info!(mail = message.id, %from, %client, outcome, %score, tests, "filter verdict");
        report.trace(outcome, state.spam_threshold());
        instructions.suppress_reports = is_junk || is_quarantined;
        instructions.spam_percent = Some(score.percent_of(state.spam_threshold()));
        MessageVerdict::Deliver(instructions)
    }
}

/// True if all recipients are abuse contacts (RFC 2142 §4, §5). Complaints to them quote spam, and
/// the complainants must not be treated as spammers.
pub(crate) fn is_for_abuse_contact(message: &ReceivedMessage<'_>) -> bool {
    let mut recipients = message.recipients.iter();
    recipients.all(|recipient| {
        let local = recipient.address.local.to_lowercase();
        matches!(local.as_str(), "abuse" | "postmaster")
    })
}

/// Returns the SMTP rejection for a client on a DNS blocklist that is configured to reject.
fn refused_by_list(
    state: &FilterState,
    address: IpAddr,
    lookup: &ClientLookup,
) -> Option<SmtpReply> {
    let zone = lookup.refusing_list()?;
    count(&state.metrics.refused_by_list);
    info!(client = %address, %zone, "rejected a client because of a DNS list");
    Some(SmtpReply::new(
        ReplyCode::TransactionFailed554,
        EnhancedCode::NOT_AUTHORISED,
        format!("{address} is listed at {zone}"),
    ))
}

/// True if the score is too high to accept the message.
fn is_refused_by_score(
    state: &FilterState,
    message: &ReceivedMessage<'_>,
    score: SpamScore,
) -> bool {
    // RFC 5321 §4.5.1: mail to the postmaster is accepted.
    let limit = state.settings.reject_threshold;
    limit.is_some_and(|limit| score >= SpamScore(limit.0) && !is_for_abuse_contact(message))
}

/// Adds the results of SPF, DKIM, DMARC and ARC to the message's trace, in the format of
/// `Authentication-Results`.
pub(crate) fn trace_authentication(state: &FilterState, results: &AuthenticationResults) {
    let text = std::fmt::from_fn(|f| {
        let field = state.authenticator.results_header(results);
        let field = String::from_utf8_lossy(&field);
        let results = field.split_once(';').map_or("", |(_, results)| results);
        f.write_str(&results.split_whitespace().collect::<Vec<_>>().join(" "))
    });
    mailrook_trace::note("checks", text);
}

/// Adds the authentication results to the delivery instructions, and removes header fields that
/// claim to come from this server. With `keeps_tags`, the fields of other spam filters stay.
pub(crate) fn add_authentication(
    state: &FilterState,
    message: &ReceivedMessage<'_>,
    verdict: AuthenticationResults,
    keeps_tags: bool,
    assessment: &mut MessageAssessment,
) {
    let authenticator = &state.authenticator;
    let instructions = &mut assessment.instructions;
    instructions.header_fields = authenticator.results_header(&verdict);
    let honest = remove_fields(&message.octets, |field| {
        authenticator.is_forged(field) || (!keeps_tags && is_spam_filter_field(field))
    });
    instructions.replacement = honest.map(Bytes::from);
    instructions.authentication = SenderAuthentication::Checked(Box::new(verdict));
}

/// True for a spam filter's header field. Such fields in an incoming message come from the sender
/// or another site, and mail clients would mistake them for ours. SpamAssassin removes them too.
pub(crate) fn is_spam_filter_field(field: &HeaderField<'_>) -> bool {
    const PREFIX: &[u8] = b"X-Spam-";
    let start = field.name.get(..PREFIX.len());
    start.is_some_and(|start| start.eq_ignore_ascii_case(PREFIX))
}

/// Sort key of a client: whether a DNS list rejects it, and the score that it adds to its mail.
fn badness(lookup: &ClientLookup) -> (bool, SpamScore) {
    let mut report = SpamReport::default();
    let name = &lookup.name;
    let client = rule::client::ClientFacts { name, hello_is_name: true, spoke_early: false };
    rule::client::score_client(&client, &mut report);
    rule::dns_lists::score_dns_lists(&lookup.lists, &mut report);
    rule::reputation::score_reputation(None, lookup.reputation, &mut report);
    (lookup.refusing_list().is_some(), report.score())
}

fn junk_refusal() -> SmtpReply {
    SmtpReply::new(
        ReplyCode::MailboxUnavailable550,
        EnhancedCode::NOT_AUTHORISED,
        "message rejected as spam",
    )
}

fn greylist_deferral() -> SmtpReply {
    SmtpReply::new(
        ReplyCode::LocalError451,
        EnhancedCode::NOT_AUTHORISED,
        "greylisted, try again in a few minutes",
    )
}

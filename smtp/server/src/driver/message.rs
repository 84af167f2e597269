//! Mail transaction: MAIL, the message data, and the result.

use std::time::{Duration, Instant};

use mailrook_net::Stream;
use mailrook_smtp_proto::{HelloName, MailCommand, MessageRefusal, SmtpReply, SmtpServiceKind};
use mailrook_store_api::{
    TransmissionBegin, budget::ResourceOwner, meta::LoginAccount,
    shard::limits::CONFIRMED_KEY_RETENTION,
};
use mailrook_types::{ReversePath, Timestamp};

use super::{SessionDriver, SmtpSessionEnd};
use crate::{
    client_rights::ClientRights,
    delivery::{self, DeliveryContext},
    mail_log::MailLog,
    message_buffer::MessageBuffer,
    metrics::{add, count},
    policy::{self, rate::RateLimiter},
    server::SmtpServerState,
    trace::TraceInfo,
    transaction::MailTransaction,
};

impl SessionDriver {
    pub(super) async fn on_mail(&mut self, mail: MailCommand) -> Result<(), SmtpSessionEnd> {
        if self.endpoint.service == SmtpServiceKind::Mx
            && let Some(ip) = self.ip()
        {
            let hello = self.hello.as_ref().map_or("", HelloName::as_str);
            self.shared.forwarders.record(ip, hello);
        }
        self.refresh_user().await?;
        if let Err(reply) = self.reset_rights().await {
            self.session.reject(reply);
            return Ok(());
        }
        if let (Some(outgoing), Some(user)) = (&self.shared.outgoing, &self.user) {
            outgoing.account_limits.refresh().await;
            Box::pin(outgoing.sending_counters.refresh(user.record.id)).await;
        }
        self.begin_transaction(mail).await;
        Ok(())
    }

    async fn begin_transaction(&mut self, mut mail: MailCommand) {
        if let Some(local) = mail.local.take() {
            let line = format!("MAIL FROM:<{local}>");
            match self.qualify_sender(local).await {
                Ok(sender) => mail.reverse_path = ReversePath::Address(sender),
                Err(reply) => {
                    self.log().refused_command(None, None, &line, &reply);
                    return self.session.reject(reply);
                }
            }
        }
        let given = self.relay_permission.is_some().then(|| mail.reverse_path.clone());
        if self.user.is_some() {
            policy::rewrite::rewrite_reverse_path(
                &self.shared.settings.rewrite_rules,
                &mut mail.reverse_path,
            );
        }
        if let (Some(permission), ReversePath::Address(sender)) =
            (&self.relay_permission, &mut mail.reverse_path)
            && let Some(qualified) = policy::machine_name::qualify_reverse_path(
                sender,
                permission,
                &self.shared.settings,
            )
        {
            *sender = qualified;
        }
        let mut is_own_subaddress = false;
        if let (Some(user), ReversePath::Address(sender)) = (&self.user, &mail.reverse_path)
            && !self.rights().is_some_and(|it| it.allows_sender(sender))
            && !policy::is_own_address(sender, &user.senders)
        {
            let (directory, named) = (&*self.shared.dependencies.directory, vec![sender.clone()]);
            let own = ClientRights::addresses_with(self.rights(), &user.senders);
            let found = Box::pin(policy::own_subaddresses(directory, named, &own)).await;
            match found {
                Ok(found) => is_own_subaddress = !found.is_empty(),
                Err(reply) => return self.session.reject(reply),
            }
        }
        if !is_own_subaddress {
            self.drop_permission_unless_allowed(&mail.reverse_path);
        }
        // The senders of inbound mail are not rewritten.
        if let (Some(given), None) = (given, &self.user) {
            mail.reverse_path = given;
        }
        let verdict = match (self.endpoint.service, &self.user, &self.relay_permission) {
            (_, Some(user), _) if is_own_subaddress => self.check_allowance(user),
            (_, Some(user), Some(permission)) => permission
                .check_sender(&mail.reverse_path)
                .and_then(|()| self.check_allowance(user)),
            (SmtpServiceKind::Mx, _, _) => self.check_rate(RateLimiter::check_message),
            (_, Some(user), None) => self
                .check_login_sender(&mail.reverse_path, user)
                .and_then(|()| self.check_allowance(user)),
            (_, None, _) => Ok(()),
        };
        let verdict = match (verdict, &self.user, &mail.reverse_path) {
            (Ok(()), Some(user), ReversePath::Address(sender))
                if !self.rights().is_some_and(|it| it.allows_sender(sender)) =>
            {
                let directory = &*self.shared.dependencies.directory;
                policy::check_subaddresses(directory, vec![sender.clone()], &user.senders).await
            }
            (verdict, ..) => verdict,
        };
        let verdict = match verdict {
            Ok(()) => self.select_filter().await,
            refused => refused,
        };
        let verdict = match verdict {
            Ok(()) => {
                let user = self.user.as_deref().filter(|_| self.relay_permission.is_none());
                self.filter.on_mail(&mail, user).await
            }
            refused => refused,
        };
        match verdict {
            Ok(()) => {
                self.deadlines.end_message();
                self.transaction = Some(MailTransaction::new(mail, self.last_reply));
                self.session.accept();
            }
            Err(reply) => {
                self.log().refused_sender(&mail.reverse_path, &reply);
                self.session.reject(reply);
            }
        }
    }

    pub(super) fn check_allowance(&self, user: &LoginAccount) -> Result<(), SmtpReply> {
        let SmtpServerState { outgoing, settings, .. } = &*self.shared;
        outgoing.as_ref().map_or(Ok(()), |outgoing| {
            let permission = self.relay_permission.as_ref();
            let limits = &permission.map_or_else(
                || outgoing.account_limits.of(&user.record, settings.sending_limits()),
                |permission| permission.limits,
            );
            outgoing.sending_counters.check_message(user.record.id, limits)
        })
    }

    pub(super) fn on_data(&mut self) {
        self.deadlines.begin_message();
        let owner = match (self.logged_in(), self.rate_limited_address().or(self.ip())) {
            (Some(user), _) => ResourceOwner::Account(user.record.id.0),
            (None, Some(network)) => ResourceOwner::Network(network),
            (None, None) => ResourceOwner::Server,
        };
        if let Some(transaction) = &mut self.transaction {
            let size = transaction.mail.size;
            let journals = transaction.journals.as_ref();
            let is_copied = self.filter.has_hooks() || journals.is_some_and(|all| !all.is_empty());
            transaction.body = Some(MessageBuffer::new(&self.shared, owner, size, is_copied));
        }
        let replies_len = self.session.output().len();
        self.session.accept();
        // DATA gets a 354, which the client waits for.
        if self.session.output().len() > replies_len
            && let Some(transaction) = &mut self.transaction
        {
            transaction.earliest_begin = None;
        }
    }

    pub(super) async fn on_end(&mut self, octets: u64) -> Result<(), SmtpSessionEnd> {
        self.messages += 1;
        let mut transaction = self.transaction.take().ok_or(SmtpSessionEnd::Closed)?;
        // The transaction may have sat in the socket buffer while this process was stalled, and the
        // client may have retried through another node since. A client that is still connected may
        // simply have been idle, so its message counts as new.
        if let Some(earliest) = transaction.earliest_begin
            && self.has_client_left().await
        {
            transaction.begun = earliest;
        }
        let entry = self.log().entry(&transaction, octets);
        if self.is_abandoned(transaction.begun).await {
            let why = "the transaction took minutes, and the client disconnected before the reply";
            self.log().aborted(entry, why);
            return Err(SmtpSessionEnd::Timeout);
        }
        let id = match &self.direct {
            Some(direct) => crate::DirectSubmission::log_id(&direct.key),
            None => format!("{}.{}", self.registration.id(), self.messages),
        };
        let tls = self.stream.as_ref().and_then(Stream::tls_info);
        let trace = TraceInfo {
            hostname: &self.shared.settings.hostname,
            service: self.endpoint.service,
            hello: self.hello.as_ref().map_or("unknown", HelloName::as_str),
            ip: self.peer.ip(),
            tls: tls.as_ref(),
            authenticated: self.logged_in().is_some(),
            extended: self.session.is_esmtp(),
            smtputf8: transaction.mail.smtputf8,
            id: &id,
            at: Timestamp::now(),
        };
        let client = self.client_permission.as_deref();
        let context = DeliveryContext {
            shared: &self.shared,
            user: self.user.as_deref(),
            permission: self.relay_permission.as_deref(),
            rights: client.map(|it| &it.rights).or(self.login_rights.as_deref()),
            program: client.filter(|it| it.is_for_programs()),
            hello: self.hello.as_ref(),
            begun: transaction.begun,
            direct: self.direct.as_ref(),
            trace,
        };
        let confirmed = self.confirmations.confirmed().to_vec();
        let data_ended = Instant::now();
        let verdict = delivery::deliver(
            &context,
            &mut self.filter,
            &mut self.sequence,
            transaction,
            confirmed,
        )
        .await;
        if verdict.confirmations_stored {
            self.confirmations.mark_in_flight();
        }
        self.count_message(&verdict.replies, data_ended.elapsed());
        self.log().message(&id, entry, &verdict.replies, &verdict.retried);
        // Bytes that have arrived by now were sent before the client could receive the reply.
        let is_all = match &mut self.stream {
            Some(stream) => self.input.read_ready(stream).await,
            None => true,
        };
        self.confirmations.record_sent(
            verdict.acknowledged,
            verdict.acknowledged_queued,
            self.session.lines_seen(),
            is_all.then(|| self.input.unread()),
        );
        if verdict.replies.iter().any(|reply| reply.code.is_temporary()) {
            self.confirmations.record_deferral();
        }
        self.session.finish_message(
            &verdict.replies[..self.session.replies_due().min(verdict.replies.len())],
        );
        self.deadlines.reset_command();
        Ok(())
    }

    /// True if the client disconnected before the reply to a message that it began long ago, for
    /// example because this process stalled. The client will have retried, and the store may
    /// already have dropped the retry's deduplication key.
    async fn is_abandoned(&mut self, begun: TransmissionBegin) -> bool {
        begun.elapsed() >= CONFIRMED_KEY_RETENTION && self.has_client_left().await
    }

    async fn has_client_left(&mut self) -> bool {
        if let Some(stream) = &mut self.stream {
            self.input.read_ready(stream).await;
        }
        self.input.has_ended()
    }

    /// Log for this client's mail.
    pub(super) fn log(&self) -> MailLog<'_> {
        MailLog {
            budget: &self.shared.log_budget,
            session: self,
            client: self.ip(),
            user: self.logged_in(),
        }
    }

    /// Logs the commands that the session itself rejected.
    pub(super) fn log_refused_commands(&mut self) {
        for refusal in self.session.take_refusals() {
            let named = refusal.sender().map(ReversePath::Address);
            let open = self.transaction.as_ref();
            let from = named.as_ref().or(open.map(|open| &open.mail.reverse_path));
            let (to, line) = (refusal.recipient(), refusal.line.as_deref().unwrap_or("-"));
            self.log().refused_command(from, to.as_ref(), line, &refusal.reply);
        }
    }

    /// Logs a message that the session itself rejected.
    pub(super) fn log_aborted(&self, why: MessageRefusal) {
        let why = match why {
            MessageRefusal::TooLarge => "the message exceeds the size limit",
            MessageRefusal::BareNewline => "the message contains a bare CR or LF",
        };
        if let Some(transaction) = &self.transaction {
            self.log().aborted(self.log().entry(transaction, 0), why);
        }
    }

    pub(super) fn count_message(&self, replies: &[SmtpReply], took: Duration) {
        let metrics = &self.shared.metrics;
        if replies.iter().any(|reply| !reply.code.is_failure()) {
            count(&metrics.messages_accepted);
            add(&metrics.accept_microseconds, took.as_micros() as u64);
        } else if replies.iter().any(|reply| reply.code.is_temporary()) {
            count(&metrics.messages_deferred);
        } else {
            count(&metrics.messages_refused);
        }
    }
}

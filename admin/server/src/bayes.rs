//! Handlers for spam classifier requests.

use std::sync::Arc;

use base64::{Engine, engine::general_purpose::STANDARD};
use mailrook_admin_api::{
    AdminReply, AdminRequest, BayesClassification, BayesStatistics, BayesTrainingMessage,
};
use mailrook_bayes::{MessageTokens, TrainingSample};
use mailrook_types::{AccountId, Address, MailboxName, TrainingLabel, Uid};

use super::request_handler::{AdminError, AdminResult, DONE, RequestHandler, no_handler};

/// Number of a mailbox's messages that the classifier learns per request; 20 take tens of
/// milliseconds.
const MESSAGES_AT_ONCE: u32 = 20;

impl RequestHandler {
    pub(super) async fn handle_bayes(&self, request: AdminRequest) -> AdminResult {
        match request {
            AdminRequest::BayesLearn { user, label, messages } => {
                let lesson = |message: &BayesTrainingMessage| lesson(message, label);
                let lessons = messages.iter().map(lesson).collect::<Result<Vec<_>, _>>()?;
                let contents = messages.iter().map(content).collect::<Result<Vec<_>, _>>()?;
                let account = self.account_of(user).await?;
                let learnt = self.bayes.train_on_files(account, &lessons, contents).await?;
                let read = lessons.len();
                Ok(AdminReply::BayesLearnt { learnt, read, next: None })
            }
            AdminRequest::BayesLearnMailbox { user, mailbox, label, after } => {
                self.learn_mailbox(&user, &mailbox, label, after).await
            }
            AdminRequest::BayesSeed { user } => {
                let account = self.known_account(&user).await?.id;
                let learnt = self.bayes.seed(&*self.mailstore, account).await?;
                Ok(AdminReply::BayesLearnt { learnt, read: learnt, next: None })
            }
            AdminRequest::BayesStats { user } => {
                let account = self.account_of(user).await?;
                let active = Some(self.bayes.is_active(account).await?);
                let stats = self.bayes.stats(account).await?;
                Ok(AdminReply::BayesKnown(BayesStatistics {
                    junk: stats.junk,
                    good: stats.good,
                    tokens: stats.tokens,
                    memory_bytes: stats.memory,
                    active,
                }))
            }
            AdminRequest::BayesScore { user, tokens } => self.score(user, &tokens).await,
            AdminRequest::BayesForget { user } => {
                let account = self.account_of(user).await?;
                self.bayes.forget(account).await?;
                if let Some(account) = account {
                    mailrook_filter::forget_reports(&*self.tables, account).await?;
                }
                Ok(DONE)
            }
            other => Err(no_handler(&other)),
        }
    }

    async fn account_of(&self, user: Option<Address>) -> Result<Option<AccountId>, AdminError> {
        match user {
            Some(user) => Ok(Some(self.known_account(&user).await?.id)),
            None => Ok(None),
        }
    }

    async fn learn_mailbox(
        &self,
        user: &Address,
        mailbox: &str,
        label: Option<TrainingLabel>,
        after: Option<u32>,
    ) -> AdminResult {
        let account = self.known_account(user).await?.id;
        let no_mailbox = || AdminError::Refused(format!("{user} has no mailbox {mailbox}"));
        let name = MailboxName::parse(mailbox).map_err(|_| no_mailbox())?;
        let list = self.mailstore.mailboxes(account).await?.unwrap_or_default();
        let found = list.mailboxes.iter().find(|info| info.name == name);
        let id = found.ok_or_else(no_mailbox)?.status.id;
        let all = self.mailstore.uids(account, id).await?.unwrap_or_default();
        let rest = all.iter().filter(|uid| Some(uid.get()) > after);
        let mut rest: Vec<Uid> = rest.take(MESSAGES_AT_ONCE as usize + 1).collect();
        let is_last = rest.len() <= MESSAGES_AT_ONCE as usize;
        rest.truncate(MESSAGES_AT_ONCE as usize);
        let next = rest.last().filter(|_| !is_last).map(|uid| uid.get());
        let locations = Vec::from_iter(rest.into_iter().map(|uid| (id, uid)));
        let trained = (self.bayes).train_on_mailbox(&*self.mailstore, account, &locations, label);
        let (read, learnt) = trained.await?;
        Ok(AdminReply::BayesLearnt { learnt, read, next })
    }

    async fn score(&self, user: Option<Address>, tokens: &str) -> AdminResult {
        let account = self.account_of(user).await?;
        let opinion = self.bayes.classify(account, &self::tokens(tokens)?).await;
        let opinion = opinion
            .map_err(|none| AdminError::Refused(format!("cannot classify the message: {none}")))?;
        let thousandths = |share: f64| (share * 1000.0).round() as u32;
        let clues = opinion.significant_tokens.iter();
        Ok(AdminReply::BayesOpinion(BayesClassification {
            verdict: opinion.verdict().to_string(),
            score: thousandths(opinion.score),
            summary: opinion.to_string(),
            clues: clues
                .map(|clue| (clue.token.to_string(), thousandths(clue.probability)))
                .collect(),
        }))
    }
}

fn tokens(text: &str) -> Result<MessageTokens, AdminError> {
    MessageTokens::from_text(text).map_err(|error| AdminError::Invalid(error.to_string()))
}

fn content(message: &BayesTrainingMessage) -> Result<Option<Arc<[u8]>>, AdminError> {
    let text = message.content.as_deref().filter(|text| !text.is_empty());
    match text.map(|text| STANDARD.decode(text)).transpose() {
        Ok(content) => Ok(content.map(Arc::from)),
        Err(error) => Err(AdminError::Invalid(format!("content must be Base64: {error}"))),
    }
}

fn lesson(
    message: &BayesTrainingMessage,
    label: Option<TrainingLabel>,
) -> Result<TrainingSample, AdminError> {
    Ok(TrainingSample {
        message: message.digest,
        tokens: tokens(&message.tokens)?,
        label,
        is_guess: false,
    })
}

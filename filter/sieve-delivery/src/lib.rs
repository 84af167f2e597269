//! Delivery of incoming mail through Sieve scripts. Every delivery path calls
//! [`SieveDelivery::deliver`].
//!
//! For each recipient, `scripts` supplies the compiled chain, `evaluation` runs it, and `plan`
//! turns its actions into one store command. The run relies on cached and predicted state; the
//! shard verifies that state, and `delivery` repeats the run if it was wrong. See
//! `docs/design/sieve.md`. An account at an external back end has only its forwarding applied, by
//! [`SieveDelivery::forward_external`].
//!
//! *Architecture Invariant:* this crate sends nothing and keeps no durable state. All effects of a
//! script are committed with the delivery, or not at all. It knows no SMTP session.

mod account_locks;
mod delivery;
mod evaluation;
mod identities;
mod incoming;
mod mailbox_names;
mod message_text;
mod metrics;
mod outbound;
mod plan;
mod scripts;
#[cfg(test)]
mod tests;
mod trace;

pub use delivery::{
    DeliveryOutcomes, SharedScriptFailure, SieveDelivery, SieveDependencies,
    external::{ExternalDelivery, ExternalForwarding},
};
pub use incoming::{IncomingMail, IncomingRecipient};
pub use mailrook_sieve_mail::{SPAM_FLAG, delivery_prefix, without_spam_status};
pub use message_text::offload;
pub use metrics::SieveMetrics;
pub use outbound::{ForwardedFields, Outbound, RemoteRedirect};

//! Handler for requests about the cold tier, and the guard of its location.

use mailrook_admin_api::{AdminReply, ColdStatus};

use super::request_handler::{AdminError, AdminResult, RequestHandler};

impl RequestHandler {
    /// Returns the status, after starting or cancelling a recall if `recall` is set.
    pub(super) async fn handle_cold(&self, recall: Option<bool>) -> AdminResult {
        let missing = || AdminError::Unavailable("the store is closed".to_owned());
        let cold = self.host.cold().ok_or_else(missing)?;
        if let Some(is_recalling) = recall {
            cold.recall(is_recalling).await?;
        }
        Ok(AdminReply::ColdStatus { cold_status: Box::new(cold.status().await) })
    }
}

/// Refuses to leave the tier's location while it may hold the only copy of an attachment.
pub(crate) fn check_location_is_unused(status: &ColdStatus) -> Result<(), AdminError> {
    let why = match (status.cold_bytes, status.is_complete) {
        (0, true) => return Ok(()),
        // A mistyped location must be correctable, although no shard reports on it.
        (0, false) if status.is_new => return Ok(()),
        (0, false) => "not every shard has reported, so attachments may be stored only there",
        _ => "attachments are stored only there",
    };
    Err(AdminError::Refused(format!(
        "cold.to cannot be changed or unset: {why}. Run `mailrook cold recall` first, or see \
         docs/guides/operations/cold-tier.md#move-the-tier"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_tier_known_to_be_empty_may_be_left() {
        for (cold_bytes, is_complete) in [(0, true), (0, false), (1, true), (1, false)] {
            let status = ColdStatus { cold_bytes, is_complete, ..ColdStatus::default() };
            let is_allowed = check_location_is_unused(&status).is_ok();
            assert_eq!(is_allowed, cold_bytes == 0 && is_complete, "{status:?}");
        }
        check_location_is_unused(&ColdStatus { is_new: true, ..ColdStatus::default() }).unwrap();
    }
}

//! Quotas of an account (RFC 9425): one for storage and one for message count, if limits are set.

use mailrook_jmap::{CallContext, Id, MethodError, MethodErrorType, collection::ObjectCondition};
use mailrook_jmap_mail::store_error;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::SubmissionMethods;

/// Conditions of `Quota/query`.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub(crate) struct QuotaCondition {
    name: Option<String>,
    scope: Option<String>,
    resource_type: Option<String>,
    #[serde(rename = "type")]
    data_type: Option<String>,
}

impl ObjectCondition for QuotaCondition {
    const SORT_PROPERTIES: &[(&str, &str)] = &[("name", "name"), ("used", "used")];

    fn holds(&self, quota: &Value) -> bool {
        let is = |property: &str, wanted: &Option<String>| {
            wanted.as_ref().is_none_or(|wanted| quota[property] == *wanted)
        };
        let contains = |wanted: &String| {
            let name = quota["name"].as_str().unwrap_or_default();
            name.to_lowercase().contains(&wanted.to_lowercase())
        };
        let is_of = |wanted: &String| {
            let types = quota["types"].as_array();
            types.is_some_and(|types| types.iter().any(|name| name == wanted))
        };
        self.name.as_ref().is_none_or(contains)
            && is("scope", &self.scope)
            && is("resourceType", &self.resource_type)
            && self.data_type.as_ref().is_none_or(is_of)
    }
}

impl SubmissionMethods {
    pub(crate) async fn quotas(
        &self,
        context: &CallContext,
        id: Id,
    ) -> Result<Vec<(Id, Value)>, MethodError> {
        let account = context.account(&id)?;
        let usage = self.mailstore.quota(account).await;
        let usage = usage.map_err(store_error)?;
        let usage = usage.ok_or(MethodErrorType::AccountNotFound)?;
        let quota = |id: &str, resource: &str, name: &str, used: u64, limit: Option<u64>| {
            let quota = json!({
                "id": id, "resourceType": resource, "used": used, "hardLimit": limit?,
                "scope": "account", "name": name, "types": ["Mail"],
                "warnLimit": null, "softLimit": null, "description": null,
            });
            Some((Id::parse(id).ok()?, quota))
        };
        let (limit, bytes) = (usage.limit, usage.storage_bytes);
        let storage = quota("storage", "octets", "Storage", bytes, limit.storage_bytes);
        let messages = quota("messages", "count", "Messages", usage.messages, limit.messages);
        Ok(storage.into_iter().chain(messages).collect())
    }
}

//! JMAP capabilities other than the core capability, each with the methods of its data types.

use std::sync::Arc;

use futures::future::{BoxFuture, FutureExt};
use mailrook_jmap::{CallContext, Invocation, MethodError, MethodErrorType, Methods};
use serde_json::Value;

/// A JMAP capability that the server supports.
#[derive(Clone)]
pub struct JmapCapability {
    /// Capability URI, such as `urn:ietf:params:jmap:mail`.
    pub uri: &'static str,
    /// Server-wide properties of the capability, as listed in the session object.
    pub properties: Value,
    /// Per-account properties in the session object, unless `methods` has live ones.
    pub account_properties: Value,
    /// Data types whose methods the capability provides, such as `Email`.
    pub data_types: &'static [&'static str],
    /// Data types whose states must be polled for push. Mail changes are notified without polling.
    pub polled_types: &'static [&'static str],
    /// Implementation of the methods.
    pub methods: Arc<dyn Methods>,
}

impl JmapCapability {
    pub(super) fn live_account_properties(&self) -> Option<Value> {
        self.methods.live_account_properties(self.uri)
    }
}

/// Methods of all capabilities.
pub(super) struct AllMethods<'a>(pub(super) &'a [JmapCapability]);

impl Methods for AllMethods<'_> {
    fn call<'a>(
        &'a self,
        call: Invocation,
        context: &'a mut CallContext,
    ) -> BoxFuture<'a, Result<Vec<Invocation>, MethodError>> {
        let data_type = call.name.split('/').next().unwrap_or_default();
        let mut capabilities = self.0.iter();
        let found = capabilities.find(|capability| capability.data_types.contains(&data_type));
        let problem = match found {
            None => format!("unknown data type \"{data_type}\""),
            // `Blob/copy` is part of RFC 8620 itself; the other blob methods are in RFC 9404.
            Some(capability) if is_used(capability.uri, context) || call.name == "Blob/copy" => {
                return capability.methods.call(call, context);
            }
            // RFC 8620 §3.3: for this request the capability does not exist.
            Some(capability) => format!("\"using\" lacks \"{}\"", capability.uri),
        };
        let error = MethodError::new(MethodErrorType::UnknownMethod, problem);
        std::future::ready(Err(error)).boxed()
    }
}

/// True if a request uses a capability. The mail capability implies submission, because the client
/// Bulwark 1.6 lists only mail when it sends, and reports success regardless of the response.
fn is_used(uri: &str, context: &CallContext) -> bool {
    context.uses(uri)
        || (uri == "urn:ietf:params:jmap:submission" && context.uses("urn:ietf:params:jmap:mail"))
}

//! States of data types without change notifications, such as identities, submissions and quotas.

use std::{collections::BTreeMap, sync::Arc};

use mailrook_jmap::{AccessibleAccount, CallContext, Invocation};
use serde_json::{Map, Value, json};

use super::{JmapCapability, JmapServer, state_changes::digest_of};

/// States of the data types that are polled for push to a client. They are read periodically, and
/// after changes to the account.
pub(super) struct PolledStates {
    server: Arc<JmapServer>,
    accounts: Vec<AccessibleAccount>,
    /// Data types, each with its capability's index.
    types: Vec<(usize, &'static str)>,
    told: BTreeMap<&'static str, Value>,
}

impl PolledStates {
    /// Starts tracking the subscribed data types, with no state sent yet.
    pub(super) fn new(
        server: &Arc<JmapServer>,
        accounts: Vec<AccessibleAccount>,
        is_wanted: impl Fn(&str) -> bool,
    ) -> PolledStates {
        let capabilities = server.capabilities.iter().enumerate();
        let types = capabilities.flat_map(|(index, capability)| {
            let types = capability.polled_types.iter();
            types.map(move |name| (index, *name))
        });
        PolledStates {
            types: types.filter(|(_, name)| is_wanted(name)).collect(),
            server: Arc::clone(server),
            accounts,
            told: BTreeMap::new(),
        }
    }

    /// True if the client subscribes to no polled type.
    pub(super) fn is_empty(&self) -> bool {
        self.types.is_empty()
    }

    /// Digest of all polled states; `None` if the client subscribes to none.
    pub(super) fn digest(&self) -> Option<String> {
        (!self.is_empty()).then(|| digest_of(&json!(self.told)))
    }

    /// Forces all states to be sent again.
    pub(super) fn forget_told(&mut self) {
        self.told.clear();
    }

    /// Reads the states, and returns those that the client has not seen. An unreadable state is
    /// sent later.
    pub(super) async fn take_changed(&mut self) -> Map<String, Value> {
        let mut changed = Map::new();
        for (index, name) in self.types.clone() {
            let Some(state) = self.read(&self.server.capabilities[index], name).await else {
                continue;
            };
            if self.told.insert(name, state.clone()).as_ref() != Some(&state) {
                changed.insert(name.to_owned(), state);
            }
        }
        changed
    }

    async fn read(&self, capability: &JmapCapability, name: &str) -> Option<Value> {
        let own = self.accounts.first()?;
        let arguments = [("accountId".to_owned(), json!(own.id)), ("ids".to_owned(), json!([]))];
        let call = Invocation {
            name: format!("{name}/get"),
            arguments: Map::from_iter(arguments),
            call_id: String::new(),
        };
        let mut context = CallContext::new(Arc::clone(&self.server.limits), self.accounts.clone());
        let answers = capability.methods.call(call, &mut context).await.ok()?;
        answers.first()?.arguments.get("state").cloned()
    }
}

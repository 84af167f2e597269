//! Rig for tests of JMAP methods: an in-memory store, a user, and the user's requests. Each crate
//! registers its own methods. The futures are boxed, so that they are compiled here, once.
//!
//! *Architecture Invariant:* this crate knows no data type's methods, so the unit tests of every
//! data type can use it. The server does not link it.

#![allow(clippy::unwrap_used, reason = "a failure here fails the test")]

mod store;

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use futures::{FutureExt, future::BoxFuture};
use mailrook_jmap::{
    AccessibleAccount, CallContext, Id, Invocation, Limits, MethodError, Methods, Request,
    SharedAccount, execute,
};
use mailrook_store_memory::MemoryCluster;
use mailrook_types::{AccountId, Address};
use serde_json::{Map, Value, json};

/// Name, arguments and call id of a method's response.
pub type MethodResponse = (String, Value, String);

/// User of a JMAP server. Clones share the store and the request numbers.
#[derive(Clone)]
pub struct JmapRig {
    /// Store behind the methods.
    pub cluster: MemoryCluster,
    /// The user's primary account; initially the first one that is added.
    pub account: AccountId,
    /// Further accounts that belong to the user.
    pub secondary_accounts: Vec<AccountId>,
    /// See [`CallContext::shared_accounts`].
    pub shared_accounts: Arc<[SharedAccount]>,
    /// See [`CallContext::session_accounts`].
    pub session_accounts: Arc<Map<String, Value>>,
    /// Capabilities that requests use.
    pub using: &'static [&'static str],
    routes: Vec<(&'static str, Arc<dyn Methods>)>,
    requests: Arc<AtomicU64>,
}

impl JmapRig {
    /// Creates a rig without methods.
    pub fn new(cluster: MemoryCluster, using: &'static [&'static str]) -> JmapRig {
        JmapRig {
            cluster,
            account: AccountId(1),
            secondary_accounts: Vec::new(),
            shared_accounts: Arc::default(),
            session_accounts: Arc::default(),
            using,
            routes: Vec::new(),
            requests: Arc::new(AtomicU64::new(1_000)),
        }
    }

    /// Routes the calls whose names start with `prefix`. A later route overrides earlier ones.
    pub fn register(&mut self, prefix: &'static str, methods: Arc<dyn Methods>) {
        self.routes.push((prefix, methods));
    }

    /// Returns an unused request number. Those below 1,000 are left to the tests.
    pub fn next_request(&self) -> u64 {
        self.requests.fetch_add(1, Ordering::Relaxed)
    }

    /// Builds a method call, by default on the primary account.
    pub fn invocation(&self, method: &str, mut arguments: Value) -> Value {
        let account = json!(self.account.to_string());
        arguments.as_object_mut().unwrap().entry("accountId").or_insert(account);
        json!([method, arguments, "c"])
    }

    /// Sends an array of calls in a new request.
    pub fn send(&self, calls: Value) -> BoxFuture<'_, Vec<MethodResponse>> {
        self.send_as(self.next_request(), calls)
    }

    /// Sends calls under a request number: the same number again is a retry.
    pub fn send_as(&self, number: u64, calls: Value) -> BoxFuture<'_, Vec<MethodResponse>> {
        let limits = Arc::new(Limits::default());
        let body = json!({"using": self.using, "methodCalls": calls}).to_string();
        let request = Request::parse(body.as_bytes(), &limits, self.using).unwrap();
        let accounts = [&self.account].into_iter().chain(&self.secondary_accounts);
        let accounts = accounts.map(|&account| AccessibleAccount { id: jmap_id(account), account });
        let mut context = CallContext::new(limits, accounts.collect());
        context.shared_accounts = Arc::clone(&self.shared_accounts);
        context.session_accounts = Arc::clone(&self.session_accounts);
        context.request_key[..8].copy_from_slice(&number.to_be_bytes());
        Box::pin(async move {
            let responses = execute(request, &Router(self), context).await.method_responses;
            let parts = |one: Invocation| (one.name, Value::Object(one.arguments), one.call_id);
            responses.into_iter().map(parts).collect()
        })
    }

    /// Calls a method in a new request. Returns the arguments of its response, or of its error.
    pub fn call(&self, method: &str, arguments: Value) -> BoxFuture<'_, Value> {
        self.call_as(self.next_request(), method, arguments)
    }

    /// Like [`JmapRig::call`], under a request number.
    pub fn call_as(&self, number: u64, method: &str, arguments: Value) -> BoxFuture<'_, Value> {
        let sent = self.send_as(number, json!([self.invocation(method, arguments)]));
        sent.map(|mut responses| responses.remove(0).1).boxed()
    }

    /// Like [`JmapRig::call`], but an error is returned as its type.
    pub fn try_call(&self, method: &str, arguments: Value) -> BoxFuture<'_, Result<Value, String>> {
        let method = method.to_owned();
        Box::pin(async move {
            let calls = json!([self.invocation(&method, arguments)]);
            let (name, response, _) = self.send(calls).await.remove(0);
            if name == "error" {
                return Err(response["type"].as_str().unwrap().to_owned());
            }
            assert_eq!(name, method);
            Ok(response)
        })
    }
}

/// Returns the JMAP id of an account.
pub fn jmap_id(account: AccountId) -> Id {
    Id::parse(&account.to_string()).unwrap()
}

/// Parses a valid address.
pub fn address(text: &str) -> Address {
    Address::parse(text).unwrap()
}

struct Router<'r>(&'r JmapRig);

impl Methods for Router<'_> {
    fn call<'a>(
        &'a self,
        call: Invocation,
        context: &'a mut CallContext,
    ) -> BoxFuture<'a, Result<Vec<Invocation>, MethodError>> {
        let route = self.0.routes.iter().rfind(|(prefix, _)| call.name.starts_with(prefix));
        route.expect("the test registers methods for its calls").1.call(call, context)
    }
}

//! JSON codecs of requests and replies.
//!
//! serde's code for these two enums is large, and is compiled into each crate that calls
//! `serde_json` on them, even from an `async fn` of this crate. These functions compile it once.

use serde_json::{Result, Value};

use crate::{AdminReply, AdminRequest};

impl AdminRequest {
    /// Encodes the request as compact JSON.
    #[inline(never)]
    pub fn to_json(&self) -> Result<Vec<u8>> {
        serde_json::to_vec(self)
    }
}

impl AdminReply {
    /// Decodes a reply.
    #[inline(never)]
    pub(crate) fn from_json(json: &[u8]) -> Result<AdminReply> {
        serde_json::from_slice(json)
    }

    /// Encodes the reply as compact JSON, with the fields in the order of their declaration.
    #[inline(never)]
    pub fn to_json(&self) -> Result<Vec<u8>> {
        serde_json::to_vec(self)
    }

    /// Converts the reply to a JSON value, which sorts the fields by name.
    #[inline(never)]
    pub fn to_json_value(&self) -> Result<Value> {
        serde_json::to_value(self)
    }
}

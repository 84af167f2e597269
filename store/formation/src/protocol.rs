//! Formation messages: JSON after a proof of the secret. Fields and variants may only be added.

use std::path::Path;

use bytes::Bytes;
use mailrook_transport::{ChannelBinding, FormationConnection, NodeRequestError};
use serde::{Deserialize, Serialize};

use crate::{
    FormationError,
    decision::MachineState,
    secret::{ClusterSecret, Sender},
};

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Request {
    State,
    /// Requests a join token for the node `name`, which reaches this member at `member_address`.
    Token {
        name: String,
        member_address: String,
    },
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Response {
    State(MachineState),
    Token(String),
}

/// Sends a request, and accepts the response only from a machine that has the secret.
pub(crate) async fn call(
    secret: &ClusterSecret,
    address: &str,
    request: &Request,
) -> Result<Response, FormationError> {
    let connection = FormationConnection::open(address).await.map_err(failed)?;
    let binding = connection.binding();
    let request = serde_json::to_vec(request).map_err(failed)?;
    let signed = secret.sign(Sender::Client, &binding, &request);
    let signed = connection.call(signed).await.map_err(failed)?;
    let response = secret.verify(Sender::Server, &binding, &signed);
    let response = response.ok_or_else(|| failed("it did not prove the cluster secret"))?;
    serde_json::from_slice(response).map_err(failed)
}

pub(crate) fn failed(cause: impl ToString) -> FormationError {
    FormationError::Unreachable(cause.to_string())
}

/// Request from a machine that has proved the secret.
pub(crate) struct VerifiedRequest {
    pub(crate) request: Request,
    pub(crate) secret: ClusterSecret,
    binding: ChannelBinding,
}

impl VerifiedRequest {
    /// Checks a request against the current contents of `secret_file`.
    pub(crate) fn new(
        secret_file: &Path,
        binding: ChannelBinding,
        signed: &[u8],
    ) -> Result<VerifiedRequest, NodeRequestError> {
        let secret = ClusterSecret::read(secret_file)
            .map_err(|_| NodeRequestError::unavailable("its cluster.secret_file is unusable"))?;
        let Some(request) = secret.verify(Sender::Client, &binding, signed) else {
            let text = "its cluster secret differs: copy the same cluster.secret_file to all nodes";
            return Err(NodeRequestError::refused(text));
        };
        let request = serde_json::from_slice(request).map_err(NodeRequestError::invalid)?;
        Ok(VerifiedRequest { request, secret, binding })
    }

    /// Encodes the response, with this side's proof.
    pub(crate) fn respond(&self, response: &Response) -> Result<Bytes, NodeRequestError> {
        let response = serde_json::to_vec(response).map_err(NodeRequestError::unavailable)?;
        Ok(self.secret.sign(Sender::Server, &self.binding, &response))
    }
}

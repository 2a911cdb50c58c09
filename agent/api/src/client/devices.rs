//! The client's calls for machines in the field: imports, and putting switches off.

use groundswell_http::Body;
use groundswell_protocol::facts::{RolloutId, SignedFact};
use groundswell_protocol::wire::codec;
use hyper::Method;

use super::{Client, ClientError, IMPORT_TIMEOUT, request};
use crate::messages::BusyRequest;

impl Client {
    /// Imports the rollouts of an exported file, which `facts` must prove done. Upload their blobs first.
    pub async fn import(&self, facts: Vec<SignedFact>, rollouts: Vec<RolloutId>) -> Result<(), ClientError> {
        let body = Body::from(codec::encode(&(facts, rollouts)));
        self.send(request(Method::POST, "/v1/imports", body), IMPORT_TIMEOUT).await.map(drop)
    }

    /// Puts switches off on the agent's machine, or allows them again.
    pub async fn set_busy(&self, request: &BusyRequest) -> Result<(), ClientError> {
        self.post_and_wait("/v1/busy", request).await
    }
}

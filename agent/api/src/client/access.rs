//! Opens a wire to any member through the client's agent.

use groundswell_http::{Body, upgrade};
use groundswell_protocol::identity::NodeId;
use hyper::Method;
use hyper::header::{CONNECTION, HeaderValue, UPGRADE};

use super::{BODY_TIMEOUT, Client, ClientError, request};
use crate::access::{UPGRADE_NAME, Wire};

impl Client {
    /// Opens a wire to `node`. Only a handshake proves where the wire leads.
    pub async fn wire(&self, node: NodeId) -> Result<Wire, ClientError> {
        let mut asked = request(Method::GET, &format!("/v1/wires/{node}"), Body::empty());
        asked.headers_mut().insert(CONNECTION, HeaderValue::from_static("upgrade"));
        asked.headers_mut().insert(UPGRADE, HeaderValue::from_static(UPGRADE_NAME));
        let answer = self.send(asked, BODY_TIMEOUT).await?;
        let stream = upgrade::of_answer(answer).await.map_err(|error| ClientError::interrupted(&error))?;
        Ok(Wire::new(stream))
    }
}

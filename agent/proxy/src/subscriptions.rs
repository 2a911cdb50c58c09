//! Ends streams of server-sent events, once clients wait for the proxy to exit. Such an answer never ends by itself, and
//! its client is made to connect again.

use std::sync::Arc;

use futures::StreamExt as _;
use groundswell_http::Body;
use http_body_util::{BodyStream, StreamBody};
use hyper::body::Bytes;
use hyper::{Method, Response};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use crate::failures::has_type;
use crate::relay::PATIENCE;
use crate::shared::Proxy;

/// The events that answer a POST are the progress of some work, which may well pause.
pub(crate) fn is_subscription(method: &Method, response: &Response<Body>) -> bool {
    method == Method::GET && has_type(response.headers(), "text/event-stream")
}

pub(crate) fn end_when_idle(proxy: Arc<Proxy>, body: Body) -> Body {
    let (last_event, seen) = watch::channel(Instant::now());
    let frames = BodyStream::new(body).inspect(move |frame| {
        if frame.as_ref().is_ok_and(|frame| frame.data_ref().is_some_and(has_event)) {
            last_event.send_replace(Instant::now());
        }
    });
    let idle = async move {
        proxy.until_awaited().await;
        // Many servers send their heartbeats as events, so later ones win no more time.
        let awaited_at = Instant::now();
        loop {
            let idle_at = awaited_at.min(*seen.borrow()) + PATIENCE;
            if idle_at <= Instant::now() {
                return;
            }
            sleep_until(idle_at).await;
        }
    };
    Body::new(StreamBody::new(frames.take_until(idle)))
}

/// Whether there is more than comments, which servers send as heartbeats.
fn has_event(data: &Bytes) -> bool {
    let mut lines = data.split(|byte| *byte == b'\n');
    lines.any(|line| !line.trim_ascii().is_empty() && !line.starts_with(b":"))
}

//! Bodies on their way through the proxy.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::body::{Body, Bytes};
use futures::{StreamExt, stream};
use http_body_util::BodyExt;
use hyper::body::Incoming;

/// No more of a request or an answer is kept.
pub(super) const BODY_MAX: usize = 1 << 20;

pub(super) enum Upload {
    Whole(Bytes),
    Large(Body),
}

pub(super) fn noting_errors(body: Incoming, has_failed: &Arc<AtomicBool>) -> Body {
    let has_failed = Arc::clone(has_failed);
    Body::new(body.map_err(move |error| {
        has_failed.store(true, Ordering::Relaxed);
        error
    }))
}

/// The size of a chunked body shows only as it is read.
pub(super) async fn read_if_small(body: Body) -> Result<Upload, axum::Error> {
    let (mut read, mut rest) = (Vec::new(), body.into_data_stream());
    while let Some(data) = rest.next().await {
        read.extend_from_slice(&data?);
        if read.len() > BODY_MAX {
            return Ok(Upload::Large(Body::from_stream(stream::iter([Ok(Bytes::from(read))]).chain(rest))));
        }
    }
    Ok(Upload::Whole(read.into()))
}

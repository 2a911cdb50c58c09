//! Buffers a model's requests in memory, within limits, so that they can be sent twice. Answers that are kept to be
//! judged share those limits.

use std::io;
use std::sync::LazyLock;

use futures::{StreamExt, stream};
use groundswell_http::Body;
use groundswell_http::budget::Budget;
use hyper::body::Bytes;

/// No more of a request or an answer is kept.
pub(super) const BODY_MAX: usize = 1 << 20;
/// The memory for all buffered bodies. One that does not fit passes through like a large one.
pub(super) static KEPT: LazyLock<Budget> = LazyLock::new(|| Budget::new(128 * BODY_MAX, 16 << 10));

pub(super) enum Upload {
    /// The whole body is in memory.
    Whole(Bytes),
    /// The body is streamed, and can be sent only once.
    Large(Body),
}

/// Reads the body into memory if it fits. The size of a chunked body shows only as it is read.
pub(super) async fn read_if_small(body: Body) -> io::Result<Upload> {
    let mut read = Vec::new();
    let mut rest = body.into_data_stream();
    let mut share = KEPT.share();
    while let Some(data) = rest.next().await {
        let data = data.map_err(io::Error::other)?;
        if read.len() + data.len() > BODY_MAX || !share.try_grow(data.len()) {
            let start = stream::iter([Ok(share.holding(read)), Ok(data)]);
            return Ok(Upload::Large(Body::from_stream(start.chain(rest))));
        }
        read.extend_from_slice(&data);
    }
    Ok(Upload::Whole(share.holding(read)))
}

#[cfg(test)]
mod tests {

    use http_body_util::BodyExt;

    use super::*;

    #[tokio::test]
    async fn a_request_that_finds_no_room_passes_through_whole() {
        let request = Bytes::from(vec![7; BODY_MAX]);
        let mut kept = Vec::new();
        let passing = loop {
            match read_if_small(request.clone().into()).await.unwrap() {
                Upload::Whole(body) if kept.len() < 200 => kept.push(body),
                Upload::Whole(_) => panic!("all are kept"),
                Upload::Large(body) => break body,
            }
        };
        assert_eq!(passing.collect().await.unwrap().to_bytes(), request);
        kept.clear();
        assert!(matches!(read_if_small(request.into()).await, Ok(Upload::Whole(_))));
    }
}

//! Compresses answers of text with gzip, as they pass.

use std::io::{self, Write};
use std::pin::Pin;
use std::task::{Context, Poll};

use flate2::Compression;
use flate2::write::GzEncoder;
use groundswell_http::Body;
use hyper::body::{Body as HttpBody, Bytes, Frame};
use hyper::header::{
    ACCEPT_ENCODING, ACCEPT_RANGES, CACHE_CONTROL, CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE, ETAG,
    HeaderMap, HeaderName, HeaderValue, TRAILER, VARY,
};
use hyper::{Method, Request, Response, StatusCode};
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::failures::is_stream;

/// A shorter answer fits into one packet anyway.
const LENGTH_MIN: u64 = 1_024;
const LEVEL: u32 = 3;
const TEXT_ENDINGS: [&str; 6] = ["/json", "+json", "/xml", "+xml", "javascript", "/wasm"];
/// An encoder has large tables, and a slow client holds them for long. Further answers pass as they are.
static ENCODERS: Semaphore = Semaphore::const_new(32);

pub(crate) fn accepts_gzip<B>(request: &Request<B>) -> bool {
    request.method() != Method::HEAD && accepts(request.headers(), "gzip")
}

/// Returns whether `Accept-Encoding` names this coding, with a weight above 0.
pub(crate) fn accepts(headers: &HeaderMap, coding: &str) -> bool {
    items(headers, &ACCEPT_ENCODING).any(|item| {
        let (name, weight) = item.split_once(';').unwrap_or((item, "q=1"));
        name.trim().eq_ignore_ascii_case(coding) && weight.bytes().any(|byte| matches!(byte, b'1'..=b'9'))
    })
}

/// Returns the items of a header that is a list.
pub(crate) fn items<'a>(
    headers: &'a HeaderMap,
    name: &HeaderName,
) -> impl Iterator<Item = &'a str> + use<'a> {
    let lines = headers.get_all(name).into_iter().filter_map(|line| line.to_str().ok());
    lines.flat_map(|line| line.split(',')).map(str::trim)
}

/// Compresses the answer if it is text that gains by it. Any answer may be passed.
pub(crate) fn compress(mut response: Response<Body>, accepts_gzip: bool) -> Response<Body> {
    if response.status() != StatusCode::OK || !is_compressible(response.headers()) {
        return response;
    }
    let headers = response.headers_mut();
    if !items(headers, &VARY).any(|name| name.eq_ignore_ascii_case("accept-encoding")) {
        headers.append(VARY, HeaderValue::from_static("accept-encoding"));
    }
    if !accepts_gzip {
        return response;
    }
    let Ok(permit) = ENCODERS.try_acquire() else { return response };

    headers.insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    headers.remove(CONTENT_LENGTH);
    headers.remove(ACCEPT_RANGES);
    // RFC 9110, 8.8.1: a strong tag stands for the very bytes.
    if let Some(tag) = headers.get_mut(ETAG)
        && !tag.as_bytes().starts_with(b"W/")
        && let Ok(weak) = HeaderValue::from_bytes(&[&b"W/"[..], tag.as_bytes()].concat())
    {
        *tag = weak;
    }
    let encoder = GzEncoder::new(Vec::new(), Compression::new(LEVEL));
    response
        .map(|body| Body::new(Compressed { body, encoder: Some(encoder), is_flushed: true, _permit: permit }))
}

fn is_compressible(headers: &HeaderMap) -> bool {
    let length = items(headers, &CONTENT_LENGTH).next().and_then(|length| length.parse::<u64>().ok());
    if length.is_some_and(|length| length < LENGTH_MIN) || is_stream(headers) {
        return false;
    }
    let must_stay = headers.contains_key(CONTENT_ENCODING)
        || headers.contains_key(TRAILER)
        || headers.contains_key("content-digest")
        || items(headers, &CACHE_CONTROL).any(|item| item.eq_ignore_ascii_case("no-transform"));
    if must_stay {
        return false;
    }
    let kind = items(headers, &CONTENT_TYPE).next().and_then(|kind| kind.split(';').next());
    let kind = kind.unwrap_or_default().trim().to_ascii_lowercase();
    kind.starts_with("text/") || TEXT_ENDINGS.iter().any(|ending| kind.ends_with(ending))
}

struct Compressed {
    body: Body,
    /// It is `None` after the end.
    encoder: Option<GzEncoder<Vec<u8>>>,
    is_flushed: bool,
    _permit: SemaphorePermit<'static>,
}

impl HttpBody for Compressed {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let this = self.get_mut();
        while let Some(encoder) = &mut this.encoder {
            let mut has_ended = false;
            match Pin::new(&mut this.body).poll_frame(task) {
                Poll::Pending if this.is_flushed => return Poll::Pending,
                // A page that comes in parts must show in parts.
                Poll::Pending => {
                    encoder.flush()?;
                    this.is_flushed = true;
                }
                Poll::Ready(Some(frame)) => {
                    let data = frame.map_err(io::Error::other)?.into_data().unwrap_or_default();
                    encoder.write_all(&data)?;
                    this.is_flushed = false;
                }
                Poll::Ready(None) => {
                    encoder.try_finish()?;
                    has_ended = true;
                }
            }

            let output = std::mem::take(encoder.get_mut());
            if has_ended {
                this.encoder = None;
            }
            if !output.is_empty() {
                return Poll::Ready(Some(Ok(Frame::data(output.into()))));
            }
        }
        Poll::Ready(None)
    }
}

#[cfg(test)]
mod tests {
    use futures::{FutureExt, StreamExt, stream};
    use http_body_util::BodyExt;

    use super::*;

    fn page(body: Body) -> Response<Body> {
        Response::builder()
            .header(CONTENT_TYPE, "text/html; charset=utf-8")
            .header(ETAG, "\"1\"")
            .body(body)
            .unwrap()
    }

    #[tokio::test]
    async fn text_arrives_whole_under_a_weak_tag() {
        let text = "some words ".repeat(20_000);
        let (head, body) = compress(page(text.clone().into()), true).into_parts();
        assert_eq!(head.headers[ETAG], "W/\"1\"");
        assert_eq!(head.headers[VARY], "accept-encoding");
        let bytes = body.collect().await.unwrap().to_bytes();
        assert_eq!(io::read_to_string(flate2::read::GzDecoder::new(&bytes[..])).unwrap(), text);
    }

    #[test]
    fn a_part_does_not_wait_for_the_next() {
        let parts = stream::iter([Ok::<_, io::Error>("first")]).chain(stream::pending());
        let mut body = compress(page(Body::from_stream(parts)), true).into_body();
        let mut decoder = flate2::write::GzDecoder::new(Vec::new());
        while let Some(Some(frame)) = body.frame().now_or_never() {
            decoder.write_all(&frame.unwrap().into_data().unwrap()).unwrap();
        }
        decoder.flush().unwrap();
        assert_eq!(decoder.get_ref(), b"first");
    }

    #[test]
    fn either_side_can_decline() {
        for (name, value) in [
            (CONTENT_TYPE, "text/event-stream"),
            (CONTENT_TYPE, "application/grpc+json"),
            (CONTENT_TYPE, "image/png"),
            (CONTENT_LENGTH, "12"),
            (CONTENT_ENCODING, "br"),
            (CACHE_CONTROL, "private, no-transform"),
        ] {
            let mut response = page(Body::empty());
            response.headers_mut().insert(name, HeaderValue::from_static(value));
            assert!(!is_compressible(response.headers()), "{value}");
        }
        for (value, is_accepted) in
            [("br, GZIP", true), ("gzip; q=0.5", true), ("gzip;q=0.0", false), ("br", false)]
        {
            let request = Request::get("/").header(ACCEPT_ENCODING, value).body(()).unwrap();
            assert_eq!(accepts_gzip(&request), is_accepted, "{value}");
        }
    }
}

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
    Entry, HeaderMap, HeaderName, HeaderValue, IF_MATCH, IF_NONE_MATCH, TRAILER, VARY,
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
/// How the tag of a compressed answer ends. It must differ from that of the plain bytes (RFC 9110, 8.8.3.3), and a weak
/// one would fail every `If-Match`.
const TAG_END: &str = "-swell-gzip\"";

/// Compresses the answer of a program that knows nothing of it.
pub(crate) struct Compressor {
    accepts_gzip: bool,
    has_compressed_copy: bool,
}

impl Compressor {
    /// Puts the program's own tags into the request's conditions. `If-Range` stays, so no range mixes two codings.
    pub(crate) fn begin<B>(request: &mut Request<B>) -> Self {
        restore_tags(request.headers_mut(), IF_MATCH);
        let has_compressed_copy = restore_tags(request.headers_mut(), IF_NONE_MATCH);
        Self { accepts_gzip: accepts_gzip(request), has_compressed_copy }
    }

    pub(crate) fn finish(self, mut response: Response<Body>) -> Response<Body> {
        // A cache finds the copy to refresh by this tag.
        if response.status() == StatusCode::NOT_MODIFIED && self.has_compressed_copy && self.accepts_gzip {
            mark_tag(response.headers_mut());
        }
        compress(response, self.accepts_gzip)
    }
}

/// Returns the tags as they were before compression.
pub(crate) fn plain_tags(tags: &str) -> String {
    tags.replace(TAG_END, "\"")
}

/// Returns whether the header had the tag of a compressed answer.
fn restore_tags(headers: &mut HeaderMap, name: HeaderName) -> bool {
    let Entry::Occupied(lines) = headers.entry(name) else { return false };
    let mut had_one = false;
    for line in lines {
        let marked = line.to_str().ok().filter(|tags| tags.contains(TAG_END));
        if let Some(plain) = marked.and_then(|tags| HeaderValue::try_from(plain_tags(tags)).ok()) {
            *line = plain;
            had_one = true;
        }
    }
    had_one
}

/// A weak tag may stand for both codings, so only a strong one changes.
fn mark_tag(headers: &mut HeaderMap) {
    let Some(tag) = headers.get_mut(ETAG) else { return };
    let strong = tag.to_str().ok().filter(|text| text.starts_with('"'));
    let Some(unclosed) = strong.and_then(|text| text.strip_suffix('"')) else { return };
    if let Ok(marked) = HeaderValue::try_from(format!("{unclosed}{TAG_END}")) {
        *tag = marked;
    }
}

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
    mark_tag(headers);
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
    async fn text_arrives_whole_under_a_tag_of_its_own() {
        let text = "some words ".repeat(20_000);
        let (head, body) = compress(page(text.clone().into()), true).into_parts();
        assert_eq!(head.headers[ETAG], "\"1-swell-gzip\"");
        assert_eq!(head.headers[VARY], "accept-encoding");
        let bytes = body.collect().await.unwrap().to_bytes();
        assert_eq!(io::read_to_string(flate2::read::GzDecoder::new(&bytes[..])).unwrap(), text);
    }

    #[test]
    fn the_program_finds_its_own_tag_in_conditions_and_the_client_its_own_in_a_304() {
        let tag = compress(page(Body::empty()), true).headers()[ETAG].clone();
        for (condition, answered) in [(IF_MATCH, "\"1\""), (IF_NONE_MATCH, tag.to_str().unwrap())] {
            let request = Request::get("/").header(ACCEPT_ENCODING, "gzip").header("if-range", &tag);
            let mut request = request.header(&condition, &tag).body(()).unwrap();
            let compressor = Compressor::begin(&mut request);
            assert_eq!(request.headers()[&condition], "\"1\"");
            assert_eq!(request.headers()["if-range"], tag);

            let mut response = page(Body::empty());
            *response.status_mut() = StatusCode::NOT_MODIFIED;
            assert_eq!(compressor.finish(response).headers()[ETAG], answered);
        }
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

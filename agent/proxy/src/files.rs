//! Answers a request with a file, by the rules of RFC 9110 for conditions and ranges.
//!
//! A file has no `Last-Modified`, so conditions on dates are ignored: each machine has another time for it, and after a
//! rollback it is older than the client's copy.

use std::fs::File;
use std::io::{self, Seek, SeekFrom};
use std::ops::Range;

use groundswell_http::Body;
use hyper::header::{
    ACCEPT_RANGES, CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_RANGE, CONTENT_TYPE, ETAG, HeaderMap,
    HeaderValue, IF_MATCH, IF_NONE_MATCH, IF_RANGE, RANGE, VARY,
};
use hyper::{Method, Request, Response, StatusCode};
use tokio::io::AsyncReadExt;
use tokio_util::io::ReaderStream;

use crate::compressing::{accepts_gzip, compress, items, plain_tags};

const CHUNK_BYTES: usize = 64 << 10;

/// An open file, and what an answer says about it.
pub(crate) struct Content {
    pub(crate) file: File,
    /// Where in the file the content begins.
    pub(crate) offset: u64,
    pub(crate) length: u64,
    /// A strong entity tag, with its quotes.
    pub(crate) tag: String,
    pub(crate) headers: HeaderMap,
}

impl Content {
    /// Answers a GET or a HEAD, in the order of RFC 9110, 13.2.2.
    pub(crate) fn answer(mut self, request: &Request<()>) -> io::Result<Response<Body>> {
        let asked = request.headers();
        let is_own = |tag: &str| tag == "*" || plain_tags(tag) == self.tag;
        if asked.contains_key(IF_MATCH) && !items(asked, &IF_MATCH).any(is_own) {
            return Ok(empty(StatusCode::PRECONDITION_FAILED));
        }
        self.headers.insert(VARY, HeaderValue::from_static("accept-encoding"));
        let known = items(asked, &IF_NONE_MATCH).find(|tag| is_own(tag.trim_start_matches("W/")));
        if let Some(known) = known {
            return self.not_modified(known);
        }
        self.headers.insert(ETAG, header(&self.tag)?);
        self.headers.insert(ACCEPT_RANGES, HeaderValue::from_static("bytes"));

        let length = self.length;
        let Some(range) = self.wanted_range(request) else {
            return Ok(compress(self.send(StatusCode::OK, 0..length)?, accepts_gzip(request)));
        };
        if range.is_empty() {
            let mut response = empty(StatusCode::RANGE_NOT_SATISFIABLE);
            response.headers_mut().insert(CONTENT_RANGE, header(&format!("bytes */{length}"))?);
            return Ok(response);
        }
        self.headers
            .insert(CONTENT_RANGE, header(&format!("bytes {}-{}/{length}", range.start, range.end - 1))?);
        self.send(StatusCode::PARTIAL_CONTENT, range)
    }

    /// Sends this part, whatever the request's conditions are. hyper leaves the body out for a HEAD in HTTP/1.
    pub(crate) fn send(mut self, status: StatusCode, range: Range<u64>) -> io::Result<Response<Body>> {
        let length = range.end - range.start;
        self.file.seek(SeekFrom::Start(self.offset + range.start))?;
        self.headers.insert(CONTENT_LENGTH, length.into());
        let reader = tokio::fs::File::from_std(self.file).take(length);
        let mut response = Response::new(Body::from_stream(ReaderStream::with_capacity(reader, CHUNK_BYTES)));
        *response.status_mut() = status;
        *response.headers_mut() = self.headers;
        Ok(response)
    }

    /// A cache finds its copy by the tag, which is weak if that copy was compressed. So it gets its own back.
    fn not_modified(mut self, known: &str) -> io::Result<Response<Body>> {
        self.headers.insert(ETAG, header(if known == "*" { self.tag.as_str() } else { known })?);
        self.headers.remove(CONTENT_TYPE);
        self.headers.remove(CONTENT_ENCODING);
        let mut response = empty(StatusCode::NOT_MODIFIED);
        *response.headers_mut() = self.headers;
        Ok(response)
    }

    /// Returns the part to send, which is empty if it lies beyond the end. `None` stands for the whole file: 14.2 allows
    /// that for several ranges and for a malformed one.
    fn wanted_range(&self, request: &Request<()>) -> Option<Range<u64>> {
        let has_changed = request.headers().get(IF_RANGE).is_some_and(|tag| tag != self.tag.as_str());
        if request.method() != Method::GET || has_changed || self.length == 0 {
            return None;
        }
        let (unit, range) = request.headers().get(RANGE)?.to_str().ok()?.split_once('=')?;
        if !unit.eq_ignore_ascii_case("bytes") {
            return None;
        }
        match range.trim().split_once('-')? {
            ("", count) => Some(self.length.saturating_sub(position(count)?)..self.length),
            (first, "") => Some(position(first)?..self.length),
            (first, last) => Some(position(first)?..position(last)?.saturating_add(1).min(self.length)),
        }
    }
}

/// Reads a number of any size, as 14.1.1 demands.
fn position(digits: &str) -> Option<u64> {
    if digits.is_empty() || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    Some(digits.parse().unwrap_or(u64::MAX))
}

pub(crate) fn tag_of(hash: &blake3::Hash) -> String {
    format!("\"{:.32}\"", hash.to_hex().as_str())
}

pub(crate) fn header(text: &str) -> io::Result<HeaderValue> {
    HeaderValue::from_str(text).map_err(io::Error::other)
}

pub(crate) fn empty(status: StatusCode) -> Response<Body> {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = status;
    response
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use http_body_util::BodyExt;

    use super::*;

    #[tokio::test]
    async fn conditions_and_ranges_follow_the_standard() {
        let whole = "0123456789";
        for (fields, status, text) in [
            ("if-none-match: \"b\", W/\"a\"", 304, ""),
            ("if-none-match: *\nrange: bytes=0-1", 304, ""),
            ("if-none-match: \"b\"", 200, whole),
            ("if-modified-since: Fri, 01 Jan 2100 00:00:00 GMT", 200, whole),
            ("if-match: \"a-swell-gzip\"\nif-none-match: \"a-swell-gzip\"", 304, ""),
            ("if-match: W/\"a\"\nif-none-match: *", 412, ""),
            ("if-match: \"a\"\nrange: bytes=2-4", 206, "234"),
            ("range: bytes=-2", 206, "89"),
            ("range: bytes=-20", 206, whole),
            ("range: bytes=8-99999999999999999999999", 206, "89"),
            ("range: bytes=10-", 416, ""),
            ("range: bytes=-0", 416, ""),
            ("range: bytes=0-1,4-5", 200, whole),
            ("range: lines=0-1", 200, whole),
            ("range: bytes=8-\nif-range: \"a\"", 206, "89"),
            ("range: bytes=8-\nif-range: W/\"a\"", 200, whole),
        ] {
            let mut file = tempfile::tempfile().unwrap();
            write!(file, "head{whole}").unwrap();
            let content =
                Content { file, offset: 4, length: 10, tag: "\"a\"".to_owned(), headers: HeaderMap::new() };
            let mut request = Request::get("/");
            for (name, value) in fields.lines().filter_map(|line| line.split_once(": ")) {
                request = request.header(name, value);
            }
            let response = content.answer(&request.body(()).unwrap()).unwrap();
            assert_eq!(response.status().as_u16(), status, "{fields}");
            assert_eq!(response.into_body().collect().await.unwrap().to_bytes(), text, "{fields}");
        }
    }
}

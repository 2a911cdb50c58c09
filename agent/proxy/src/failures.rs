//! Finds the errors that an answer's status does not show: those of gRPC, and those inside a stream of events.

use hyper::HeaderMap;
use hyper::header::{CONTENT_ENCODING, CONTENT_TYPE};

/// The codes that OpenTelemetry counts against a server: `UNKNOWN`, `DEADLINE_EXCEEDED`, `UNIMPLEMENTED`, `INTERNAL`,
/// `UNAVAILABLE` and `DATA_LOSS`.
const GRPC_SERVER_ERRORS: [&[u8]; 6] = [b"2", b"4", b"12", b"13", b"14", b"15"];
/// How many bytes at the start of a line are looked at, not counting spaces.
const LINE_KEPT: usize = 24;

/// Returns whether the headers or the trailers of an answer report a server error of gRPC.
pub(crate) fn is_grpc_error(fields: &HeaderMap) -> bool {
    fields.get("grpc-status").is_some_and(|status| GRPC_SERVER_ERRORS.contains(&status.as_bytes()))
}

/// Returns whether the `Content-Type` has this beginning, in any case.
pub(crate) fn has_type(headers: &HeaderMap, beginning: &str) -> bool {
    let written = headers.get(CONTENT_TYPE).and_then(|value| value.as_bytes().get(..beginning.len()));
    written.is_some_and(|written| written.eq_ignore_ascii_case(beginning.as_bytes()))
}

pub(crate) fn has_events(headers: &HeaderMap) -> bool {
    has_type(headers, "text/event-stream") || has_type(headers, "application/x-ndjson")
}

/// Whether an answer comes in parts for as long as its client listens.
pub(crate) fn is_stream(headers: &HeaderMap) -> bool {
    has_events(headers)
        || has_type(headers, "application/grpc")
        || has_type(headers, "multipart/x-mixed-replace")
}

/// Reads server-sent events, or lines of JSON, in pieces of any size.
#[derive(Default)]
pub(crate) struct EventReader {
    line: Vec<u8>,
    has_error: bool,
}

impl EventReader {
    /// Returns a reader if the answer is a stream of events that is not compressed.
    pub(crate) fn for_answer(headers: &HeaderMap) -> Option<Self> {
        (has_events(headers) && !headers.contains_key(CONTENT_ENCODING)).then(Self::default)
    }

    pub(crate) fn read(&mut self, mut bytes: &[u8]) {
        loop {
            let end = memchr::memchr2(b'\n', b'\r', bytes);
            let letters = bytes[..end.unwrap_or(bytes.len())].iter().filter(|byte| **byte != b' ');
            self.line.extend(letters.take(LINE_KEPT - self.line.len()));
            let Some(end) = end else { return };
            self.has_error = self.has_error();
            self.line.clear();
            bytes = &bytes[end + 1..];
        }
    }

    /// Returns whether it has seen an event named `error`, or an object that begins with an `error`, as those of
    /// OpenAI's and Ollama's APIs do.
    pub(crate) fn has_error(&self) -> bool {
        let json = self.line.trim_prefix(b"data:");
        let is_set =
            |value: &[u8]| ![&b"null"[..], b"false", b"\"\"", b"0"].iter().any(|no| value.starts_with(no));
        self.has_error || self.line == b"event:error" || json.strip_prefix(b"{\"error\":").is_some_and(is_set)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn an_error_is_found_however_the_stream_is_cut(piece in 1_usize..40) {
            for (stream, has_error) in [
                ("data: one\n\nevent: error\r\ndata: it broke\n\n", true),
                ("data: {\"text\": \"a\"}\n\ndata: { \"error\": {\"message\": \"no memory\"}}\n\n", true),
                ("{\"response\":\"a\"}\n{\"error\":\"the runner has stopped\"}", true),
                ("data: {\"error\": null, \"text\": \"event: error\"}\n\nevent: errors-counted\n\n", false),
                ("data: a line that is longer than what is kept {\"error\":1}\n", false),
            ] {
                let mut reader = EventReader::default();
                stream.as_bytes().chunks(piece).for_each(|bytes| reader.read(bytes));
                prop_assert_eq!(reader.has_error(), has_error, "{}", stream);
            }
        }
    }
}

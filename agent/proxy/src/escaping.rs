//! Escapes the characters in a request's target that hyper refuses and most servers take, such as quotes in a query.
//!
//! That must happen before hyper reads them, and never in a body. So this follows the requests of an HTTP/1 connection
//! by their lengths, and gives up for good at the first one whose end it cannot be sure of.

const CONTENT_LENGTH: &[u8] = b"content-length:";
/// How much of a header's line is looked at.
const LINE_KEPT: usize = 40;

#[derive(Clone, Copy, Default)]
enum Place {
    #[default]
    BetweenRequests,
    Path,
    Query,
    Headers,
    Body,
    Unknown,
}

#[derive(Default)]
pub(crate) struct Escaper {
    place: Place,
    /// The start of the present header's line.
    line: Vec<u8>,
    body_left: usize,
}

impl Escaper {
    /// Takes the connection's next bytes. Returns what replaces them, if anything had to be escaped.
    pub(crate) fn escape(&mut self, bytes: &[u8]) -> Option<Vec<u8>> {
        let mut escaped = Vec::new();
        let mut copied = 0;
        let mut at = 0;
        while let Some(&byte) = bytes.get(at) {
            if matches!(
                (self.place, byte),
                (Place::Path, b'<' | b'>' | b'`') | (Place::Query, b'<' | b'>' | b'"')
            ) {
                escaped.extend_from_slice(&bytes[copied..at]);
                escaped.extend_from_slice(percent_encoding::percent_encode_byte(byte).as_bytes());
                copied = at + 1;
            }
            at += self.advance(&bytes[at..]);
        }
        if escaped.is_empty() {
            return None;
        }
        escaped.extend_from_slice(&bytes[copied..]);
        Some(escaped)
    }

    /// Moves past the start of `rest`, and returns by how many bytes.
    fn advance(&mut self, rest: &[u8]) -> usize {
        self.place = match (self.place, rest[0]) {
            (Place::Unknown, _) => return rest.len(),
            (Place::Headers, _) => return self.read_header(rest),
            (Place::Body, _) => return self.skip_body(rest.len()),
            (Place::BetweenRequests, b'\r' | b'\n') => Place::BetweenRequests,
            (_, b'\n') => Place::Headers,
            (Place::Query, _) | (_, b'?') => Place::Query,
            _ => Place::Path,
        };
        1
    }

    fn skip_body(&mut self, available: usize) -> usize {
        let count = available.min(self.body_left);
        self.body_left -= count;
        if self.body_left == 0 {
            self.place = Place::BetweenRequests;
        }
        count
    }

    fn read_header(&mut self, rest: &[u8]) -> usize {
        let end = memchr::memchr(b'\n', rest);
        let kept = end.unwrap_or(rest.len()).min(LINE_KEPT - self.line.len());
        self.line.extend_from_slice(&rest[..kept]);
        let Some(end) = end else { return rest.len() };
        self.line.make_ascii_lowercase();
        self.place = self.place_after_line().unwrap_or(Place::Unknown);
        self.line.clear();
        end + 1
    }

    fn place_after_line(&mut self) -> Option<Place> {
        if self.line.is_empty() || self.line == b"\r" {
            return Some(Place::Body);
        }
        if self.line.starts_with(b"transfer-encoding:") || self.line.starts_with(b"upgrade:") {
            return None;
        }
        if let Some(length) = self.line.strip_prefix(CONTENT_LENGTH) {
            if self.line.len() == LINE_KEPT {
                return None;
            }
            // hyper ends a connection on which two lengths differ.
            self.body_left = std::str::from_utf8(length).ok()?.trim().parse().ok()?;
        }
        Some(Place::Headers)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_targets_change_however_the_bytes_arrive() {
        let raw = "GET /<?q=\"a\" HTTP/1.1\r\nIf-Match: \"?<\"\r\n\r\n";
        let escaped = "GET /%3C?q=%22a%22 HTTP/1.1\r\nIf-Match: \"?<\"\r\n\r\n";
        let upload = format!("POST / HTTP/1.1\r\nContent-LENGTH: {}\r\n\r\n{raw}\r\n", raw.len());
        for field in
            ["Upgrade: websocket", "Transfer-Encoding: chunked", &format!("Content-Length: {:040}", 90)]
        {
            let unknown = format!("GET / HTTP/1.1\r\n{field}\r\n\r\n{raw}");
            let input = format!("{raw}{upload}{raw}{unknown}");
            for size in 1..=input.len() {
                let mut escaper = Escaper::default();
                let mut output = Vec::new();
                for piece in input.as_bytes().chunks(size) {
                    output.extend(escaper.escape(piece).unwrap_or_else(|| piece.to_vec()));
                }
                assert_eq!(
                    String::from_utf8(output).unwrap(),
                    format!("{escaped}{upload}{escaped}{unknown}")
                );
            }
        }
    }
}

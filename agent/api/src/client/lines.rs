//! Reads answers that are streamed as one JSON value a line, such as the agent's events.

use futures::FutureExt;
use groundswell_http::client::Answer;

use super::{ClientError, decode};
use crate::messages::{LINE_MAX, StreamLine};

/// The lines of an answer that may never end.
pub(super) struct Lines {
    answer: Answer,
    buffer: Vec<u8>,
    /// Bytes of `buffer` that were returned.
    taken: usize,
}

impl Lines {
    pub(super) fn new(answer: Answer) -> Self {
        Self { answer, buffer: Vec::new(), taken: 0 }
    }

    /// Waits for the next line, and is cancel-safe. `name` says in an error what the lines are of.
    pub(super) async fn next(&mut self, name: &str) -> Result<Option<&[u8]>, ClientError> {
        loop {
            let start = self.taken;
            if let Some(length) = self.buffer[start..].iter().position(|byte| *byte == b'\n') {
                self.taken += length + 1;
                return Ok(Some(&self.buffer[start..start + length]));
            }

            self.buffer.drain(..self.taken);
            self.taken = 0;
            if self.buffer.len() > LINE_MAX {
                return Err(ClientError::invalid_response(format!("a line of {name} is too long")));
            }
            match self.answer.next().await.map_err(|error| ClientError::interrupted(&error))? {
                Some(bytes) => self.buffer.extend_from_slice(&bytes),
                None => return Ok(None),
            }
        }
    }
}

/// The live stream of events.
pub struct EventReader(pub(super) Lines);

impl EventReader {
    /// Waits for the next line; `None` once the agent stops. Cancel-safe.
    ///
    /// # Errors
    /// `AgentFailure` if the agent disconnects or sends invalid data. Do not read further after an error.
    pub async fn next(&mut self) -> Result<Option<StreamLine>, ClientError> {
        while let Some(line) = self.0.next("the event stream").await? {
            match decode(line) {
                // A newer agent may send unknown kinds of event.
                Err(_) if is_event(line) => {}
                decoded => return decoded.map(Some),
            }
        }
        Ok(None)
    }

    /// Returns the next line if it has already arrived, so that a burst can be handled together.
    pub fn next_if_ready(&mut self) -> Option<Result<StreamLine, ClientError>> {
        self.next().now_or_never()?.transpose()
    }
}

/// Whether a line is an event, possibly of an unknown kind.
fn is_event(line: &[u8]) -> bool {
    let line: serde_json::Value = serde_json::from_slice(line).unwrap_or_default();
    line["number"].is_u64() && line["event"].is_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_event_kinds_count_as_events_but_other_lines_do_not() {
        assert!(is_event(br#"{"number":7,"unix_ms":1,"event":"something_new","more":[1]}"#));
        for line in
            ["", "{}", "[]", r#"{"event":"done"}"#, r#"{"number":"7","event":"done"}"#, "{\"number\":7"]
        {
            assert!(!is_event(line.as_bytes()), "{line}");
        }
    }
}

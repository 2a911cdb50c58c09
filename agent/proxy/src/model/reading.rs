//! Reads a model's answer in pieces of any size, and in bounded memory. Of a stream it holds one line at a time.
//!
//! It has no clock: all times are given to it, and count from the end of the request.

use std::fmt;
use std::time::Duration;

use groundswell_http::budget::Share;
use groundswell_release::definition::Answers;
use groundswell_release::definition::validation::Answer;
use hyper::StatusCode;
use serde_json::Value;

use super::bodies::KEPT;
use super::formats::{Finish, Part, Sampling};
use crate::figures::{Figures, Mean};

/// No more of a generated text is kept.
const TEXT_MAX: usize = 64 << 10;
const EXCERPT_MAX: usize = 1 << 10;
/// Sampled answers count as alike while their lengths differ by no more than this factor.
const LENGTH_FACTOR: u64 = 4;

/// What a working model would not have done. It holds none of the model's output.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Flaw {
    Status(StatusCode),
    Connection(String),
    ErrorEvent,
    MalformedEvent,
    NoEvent,
    Aborted,
    Silent(Duration),
    Endless(Duration),
}

impl fmt::Display for Flaw {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Status(status) => write!(f, "has status {status}"),
            Self::Connection(error) => write!(f, "breaks off: {error}"),
            Self::ErrorEvent => f.write_str("reports an error in its stream"),
            Self::MalformedEvent => f.write_str("has a malformed event in its stream"),
            Self::NoEvent => f.write_str("has an empty stream"),
            Self::Aborted => f.write_str("aborts its answer"),
            Self::Silent(time) => write!(f, "stalls for {time:.0?}"),
            Self::Endless(time) => write!(f, "has not ended its stream after {time:.0?}"),
        }
    }
}

/// What a language model has generated.
#[derive(Debug, Default)]
pub(super) struct Generated {
    text: String,
    reasoning: String,
    pub(super) finish: Option<Finish>,
    pub(super) tokens: u64,
    is_streamed: bool,
    pub(super) first_token_at: Option<Duration>,
    pub(super) last_part_at: Duration,
}

impl Generated {
    fn add(&mut self, part: &Part, at: Duration) {
        if !part.text.is_empty() || !part.reasoning.is_empty() {
            self.first_token_at.get_or_insert(at);
            let words = part.text.split_whitespace().chain(part.reasoning.split_whitespace()).count();
            self.tokens = self.tokens.saturating_add(words.max(1) as u64);
        }
        self.tokens = self.tokens.max(part.tokens.unwrap_or(0));
        self.finish = part.finish.or(self.finish);
        self.last_part_at = at;
        append(&mut self.text, &part.text);
        append(&mut self.reasoning, &part.reasoning);
    }

    /// Returns the answer, or the reasoning if the model has not come to one.
    pub(super) fn text(&self) -> &str {
        if self.text.trim().is_empty() { self.reasoning.trim() } else { self.text.trim() }
    }

    /// Returns only its speed, for an answer whose client has left.
    pub(super) fn speed(&self) -> Figures {
        let mut figures = Figures::default();
        if !self.is_streamed {
            figures.whole_answer = Mean::of_time(self.last_part_at, 1);
            figures.whole_answer_by_token = Mean::of_time(self.last_part_at, self.tokens.max(1));
            return figures;
        }
        let first = self.first_token_at.unwrap_or(self.last_part_at);
        figures.first_token = Mean::of_time(first, 1);
        if self.tokens > 1 {
            figures.token_gap = Mean::of_time(self.last_part_at.saturating_sub(first), self.tokens - 1);
        }
        figures
    }

    pub(super) fn figures(&self, sampling: &Sampling) -> Figures {
        let is_unfinished = match self.finish {
            Some(Finish::Stop) => false,
            Some(Finish::Abort) => true,
            Some(Finish::Length) => !sampling.explains_cut_at(self.tokens),
            None => self.is_streamed,
        };
        Figures {
            answer_tokens: Mean::of_number(self.tokens),
            unfinished: Mean::of_number(is_unfinished.into()),
            ..self.speed()
        }
    }

    fn agrees_with(&self, other: &Self, sampling: &Sampling) -> bool {
        if sampling.is_deterministic() {
            return self.text() == other.text();
        }
        // Chance decides the words, and near a limit also how an answer ends.
        let has_like_length = self.tokens.max(other.tokens) / LENGTH_FACTOR <= self.tokens.min(other.tokens);
        self.text().is_empty() == other.text().is_empty() && (self.finish == other.finish || has_like_length)
    }
}

fn append(text: &mut String, more: &str) {
    for letter in more.chars() {
        if text.len() >= TEXT_MAX {
            return;
        }
        text.push(letter);
    }
}

fn excerpt_of(bytes: &[u8]) -> String {
    String::from_utf8_lossy(&bytes[..bytes.len().min(EXCERPT_MAX)]).into_owned()
}

/// An answer, as far as it was read.
#[derive(Debug)]
pub(super) struct Reply {
    pub(super) answer: Answer,
    pub(super) generated: Option<Generated>,
    pub(super) flaw: Option<Flaw>,
    /// What to show an operator: the flawed event, or else the text, or else the body.
    pub(super) excerpt: String,
    /// The longest time in which nothing of it came.
    pub(super) longest_wait: Duration,
}

impl Reply {
    pub(super) fn is_error(&self) -> bool {
        self.flaw.is_some() || self.answer == Answer::NotANumber
    }

    /// Compares another answer to the same request with this one. Returns `None` if this has nothing to compare.
    pub(super) fn agrees_with(&self, other: &Self, answers: &Answers, sampling: &Sampling) -> Option<bool> {
        let [own_json, other_json] = [self, other].map(|reply| match &reply.answer {
            Answer::Json(json) => json,
            _ => &Value::Null,
        });
        let by_pointer = answers.agree(own_json, other_json);
        let Some(own) = &self.generated else { return by_pointer };
        let label_is_text = answers.label_of(own_json).is_some_and(|label| label == own.text.trim());
        if by_pointer.is_some() && !label_is_text {
            return by_pointer;
        }
        Some(other.generated.as_ref().is_some_and(|other| own.agrees_with(other, sampling)))
    }
}

pub(super) struct Reader {
    is_stream: bool,
    /// The body so far, or a stream's current line.
    held: Vec<u8>,
    held_max: usize,
    /// Some bytes have found no room in `held`.
    has_overflowed: bool,
    share: Share,
    share_bytes: usize,
    /// It stands for the answer of a stream in an unknown format.
    first_event: Option<Vec<u8>>,
    generated: Option<Generated>,
    /// The latest flaw, and an excerpt of its line.
    flaw: Option<(Flaw, String)>,
    last_event_at: Duration,
    longest_wait: Duration,
}

impl Reader {
    pub(super) fn new(is_stream: bool, held_max: usize) -> Self {
        Self {
            is_stream,
            held: Vec::new(),
            held_max,
            has_overflowed: false,
            share: KEPT.share(),
            share_bytes: 0,
            first_event: None,
            generated: None,
            flaw: None,
            last_event_at: Duration::ZERO,
            longest_wait: Duration::ZERO,
        }
    }

    pub(super) fn generated(&self) -> Option<&Generated> {
        self.generated.as_ref()
    }

    pub(super) fn tokens(&self) -> u64 {
        self.generated.as_ref().map_or(0, |generated| generated.tokens)
    }

    /// Whether the client has got something since there were so many tokens. In an unknown format, anything counts.
    pub(super) fn has_advanced_from(&self, tokens: u64) -> bool {
        self.generated.is_none() || self.tokens() > tokens
    }

    pub(super) fn read(&mut self, mut bytes: &[u8], at: Duration) {
        while self.is_stream
            && let Some(end) = memchr::memchr2(b'\n', b'\r', bytes)
        {
            self.hold(&bytes[..end]);
            self.end_line(at);
            bytes = &bytes[end + 1..];
        }
        self.hold(bytes);
    }

    fn hold(&mut self, bytes: &[u8]) {
        let size = self.held.len() + bytes.len();
        if self.has_overflowed
            || size > self.held_max
            || !self.share.try_grow(size.saturating_sub(self.share_bytes))
        {
            self.has_overflowed = true;
            return;
        }
        self.share_bytes = self.share_bytes.max(size);
        self.held.extend_from_slice(bytes);
    }

    fn end_line(&mut self, at: Duration) {
        let line = std::mem::take(&mut self.held);
        if std::mem::take(&mut self.has_overflowed) {
            // The last event is the long one: it may repeat the whole prompt.
            self.first_event.get_or_insert_default();
            self.mark_finished();
            return;
        }
        // A comment only keeps the connection open.
        if line.is_empty() || line.starts_with(b":") {
            return;
        }
        let tokens = self.tokens();
        if let Err(flaw) = self.read_line(&line, at) {
            self.flaw = Some((flaw, excerpt_of(&line)));
        }
        if self.has_advanced_from(tokens) {
            self.end_wait(at);
        }
    }

    fn read_line(&mut self, line: &[u8], at: Duration) -> Result<(), Flaw> {
        let field = |name: &str| line.strip_prefix(name.as_bytes()).map(<[u8]>::trim_ascii);
        if field("event:").is_some_and(|name| name == b"error") || field("error:").is_some() {
            return Err(Flaw::ErrorEvent);
        }
        let data = field("data:").unwrap_or(line.trim_ascii());
        if data.is_empty() || ["event:", "id:", "retry:"].into_iter().any(|name| field(name).is_some()) {
            return Ok(());
        }
        if data == b"[DONE]" {
            self.require_event();
            self.mark_finished();
            return Ok(());
        }

        self.first_event.get_or_insert_with(|| data[..data.len().min(TEXT_MAX)].to_vec());
        match serde_json::from_slice::<Value>(data) {
            Ok(json) if has_error(&json) => return Err(Flaw::ErrorEvent),
            Ok(json) => self.add(&json, at),
            Err(_) if self.generated.is_some() || data.starts_with(b"{\"") => {
                return Err(Flaw::MalformedEvent);
            }
            // Some servers stream plain text.
            Err(_) => {}
        }
        Ok(())
    }

    fn add(&mut self, json: &Value, at: Duration) {
        let Some(part) = Part::of(json) else { return };
        let generated = self.generated.get_or_insert_default();
        generated.is_streamed = self.is_stream;
        generated.add(&part, at);
        if part.finish == Some(Finish::Abort) {
            self.flaw = Some((Flaw::Aborted, excerpt_of(generated.text().as_bytes())));
        }
    }

    fn require_event(&mut self) {
        if self.first_event.is_none() {
            self.flaw.get_or_insert((Flaw::NoEvent, String::new()));
        }
    }

    fn mark_finished(&mut self) {
        if let Some(generated) = &mut self.generated {
            generated.finish.get_or_insert(Finish::Stop);
        }
    }

    fn end_wait(&mut self, at: Duration) {
        self.longest_wait = self.longest_wait.max(at.saturating_sub(self.last_event_at));
        self.last_event_at = at;
    }

    /// Returns what was read. Half a line is no flaw unless the body `is_complete`.
    pub(super) fn finish(mut self, is_complete: bool, answers: &Answers, at: Duration) -> Reply {
        if self.is_stream && is_complete {
            self.end_line(at);
            self.require_event();
        }
        self.end_wait(at);

        let body = match (self.is_stream, &self.generated) {
            (false, _) => std::mem::take(&mut self.held),
            (true, None) => self.first_event.take().unwrap_or_default(),
            (true, Some(_)) => Vec::new(),
        };
        let answer = answers.read(&body);
        if let Answer::Json(json) = &answer {
            self.add(json, at);
        }

        let (flaw, excerpt) = match (self.flaw, &self.generated) {
            (Some((flaw, line)), _) => (Some(flaw), line),
            (None, Some(generated)) => (None, excerpt_of(generated.text().as_bytes())),
            (None, None) => (None, excerpt_of(&body)),
        };
        Reply { answer, generated: self.generated, flaw, excerpt, longest_wait: self.longest_wait }
    }
}

fn has_error(event: &Value) -> bool {
    event["error"].is_object() || event["error"].as_str().is_some_and(|text| !text.is_empty())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);
    const TOKEN: &str = "data: {\"choices\":[{\"delta\":{\"content\":\" word\"}}]}\n\n";

    fn read(body: &str, piece: usize) -> Reply {
        let mut reader = Reader::new(body.contains('\n'), 1_000);
        for bytes in body.as_bytes().chunks(piece) {
            reader.read(bytes, SECOND);
        }
        reader.finish(true, &Answers::default(), SECOND)
    }

    proptest! {
        #[test]
        fn the_text_is_found_in_each_format_however_it_is_cut(piece in 1_usize..60) {
            let formats: [(&[&str], Finish); 13] = [
                (&[r#"data: {"choices":[{"delta":{"reasoning_content":"Hm"}}]}"#, ": ping", r#"data: {"choices":[{"delta":{"content":"Köln"}}]}"#, "data: [DONE]"], Finish::Stop),
                (&[r#"data: {"choices":[{"text":"Köln","finish_reason":"length"}]}"#, r#"data: {"choices":[]}"#, "data: [DONE]"], Finish::Length),
                (&[r#"{"choices":[{"message":{"content":"Köln"},"finish_reason":"stop"}]}"#], Finish::Stop),
                (&[r#"{"choices":[{"message":{"content":null,"tool_calls":[{"function":{"name":"Kö","arguments":"ln"}}]},"finish_reason":"tool_calls"}]}"#], Finish::Stop),
                (&[r#"{"message":{"content":"Kö"},"done":false}"#, r#"{"message":{"content":"ln"},"done":true}"#], Finish::Stop),
                (&[r#"{"message":{"content":"","thinking":"Köln"},"done":true,"done_reason":"length"}"#], Finish::Length),
                (&[r#"{"response":"Köln","thinking":"Hm","done":true}"#], Finish::Stop),
                (&[r#"data: {"content":"Köln","stop":false}"#, r#"data: {"content":"","stop":true,"stop_type":"limit"}"#], Finish::Length),
                (&[r#"{"object":"response","status":"completed","error":null,"output":[{"type":"reasoning","summary":[{"text":"Hm"}]},{"type":"message","content":[{"text":"Köln"}]}]}"#], Finish::Stop),
                (&["event: response.created", r#"data: {"type":"response.created","response":{"status":"in_progress"}}"#, r#"data: {"type":"response.reasoning_text.delta","delta":"Hm"}"#, r#"data: {"type":"response.output_text.delta","delta":"Köln"}"#, r#"data: {"type":"response.output_text.done","text":"Köln"}"#, r#"data: {"type":"response.incomplete","response":{"status":"incomplete","output":[{"content":[{"text":"Köln"}]}]}}"#], Finish::Length),
                (&[r#"{"type":"message","content":[{"thinking":"Hm"},{"text":"Köln"}],"stop_reason":"end_turn"}"#], Finish::Stop),
                (&[r#"data: {"type":"content_block_delta","delta":{"text":"Köln"}}"#, r#"data: {"type":"message_delta","delta":{"stop_reason":"max_tokens"}}"#, r#"data: {"type":"message_stop"}"#], Finish::Length),
                (&[r#"data: {"type":"content_block_start","content_block":{"name":"Kö"}}"#, r#"data: {"type":"content_block_delta","delta":{"partial_json":"ln"}}"#, r#"data: {"type":"message_delta","delta":{"stop_reason":"tool_use"}}"#], Finish::Stop),
            ];
            for (lines, finish) in formats {
                let reply = read(&lines.join("\r\n"), piece);
                let generated = reply.generated.unwrap();
                prop_assert_eq!((generated.text(), generated.finish, reply.flaw), ("Köln", Some(finish), None));
            }
        }
    }

    #[test]
    fn a_bad_event_is_a_flaw_and_is_shown() {
        for (line, flaw) in [
            (r#"data: {"choices":[{"del"#, Flaw::MalformedEvent),
            (r#"data: {"id":1,"error":{"message":"no memory"}}"#, Flaw::ErrorEvent),
            (r#"{"error":"the runner has stopped"}"#, Flaw::ErrorEvent),
            ("event: error", Flaw::ErrorEvent),
        ] {
            let reply = read(&format!("{TOKEN}{line}\n\n{TOKEN}"), 7);
            assert_eq!((reply.flaw, reply.excerpt.as_str()), (Some(flaw), line));
        }
        assert_eq!(read("data: plain words\n\n", 7).flaw, None);
    }

    #[test]
    fn an_empty_stream_and_an_aborted_answer_are_flaws() {
        let aborted = r#"{"choices":[{"text":"The","finish_reason":"abort"}]}"#;
        for (body, flaw) in [
            ("data: [DONE]\n\n", Flaw::NoEvent),
            (": ping\n\n", Flaw::NoEvent),
            (aborted, Flaw::Aborted),
            ("data: {\"type\":\"response.failed\",\"response\":{\"status\":\"failed\"}}\n\n", Flaw::Aborted),
            (&format!("data: {aborted}\n\ndata: [DONE]\n\n"), Flaw::Aborted),
        ] {
            assert_eq!(read(body, 7).flaw, Some(flaw), "{body}");
        }
        let too_long_to_read = format!("data: {}\n\ndata: [DONE]\n\n", "a".repeat(2_000));
        assert_eq!(read(&too_long_to_read, 7).flaw, None);
    }

    #[test]
    fn neither_an_endless_stream_nor_an_endless_line_fills_the_memory() {
        let mut reader = Reader::new(true, 1_000);
        for bytes in [TOKEN, "no end of line"] {
            for _ in 0..20_000 {
                reader.read(bytes.as_bytes(), SECOND);
            }
        }
        assert!(reader.held.len() <= 1_000);
        let generated = reader.generated().unwrap();
        assert_eq!((generated.text.len(), generated.tokens), (TEXT_MAX, 20_000));
    }

    #[test]
    fn a_stream_is_timed_by_its_tokens_and_not_by_comments_or_blank_events() {
        let blank = TOKEN.replace(" word", "");
        let mut reader = Reader::new(true, 1_000);
        for (bytes, seconds) in [(TOKEN, 2), (TOKEN, 3), (": ping\n\n", 6), (&blank, 7), (TOKEN, 10)] {
            reader.read(bytes.as_bytes(), seconds * SECOND);
        }
        let reply = reader.finish(true, &Answers::default(), 10 * SECOND);
        assert_eq!(reply.longest_wait, 7 * SECOND);
        let Figures { first_token, token_gap, answer_tokens, unfinished, .. } =
            reply.generated.unwrap().figures(&Sampling::default());
        let values = [first_token, token_gap, answer_tokens, unfinished].map(Mean::value);
        assert_eq!(values, [2, 4, 3, 1].map(|whole| Some(whole * 1_000_000)));
    }

    #[test]
    fn a_request_may_give_its_limit_under_several_names() {
        for limits in
            [r#""max_tokens":8,"max_completion_tokens":8"#, r#""max_output_tokens":8,"n_predict":-1"#]
        {
            let sampling = Sampling::of(format!(r#"{{"temperature":0,{limits}}}"#).as_bytes());
            assert!(
                sampling.is_deterministic() && sampling.explains_cut_at(8) && !sampling.explains_cut_at(2)
            );
        }
    }

    #[test]
    fn text_is_compared_only_if_it_is_not_sampled() {
        let answers = Answers { label: Some("/response".to_owned()), ..Answers::default() };
        for end in ["", "\n"] {
            let say = |text: &str| read(&format!(r#"{{"response":"{text}","done":true}}{end}"#), 9);
            let agree = |text, request: &str| {
                say("Paris").agrees_with(&say(text), &answers, &Sampling::of(request.as_bytes())).unwrap()
            };
            assert!(agree("Paris", r#"{"temperature":0}"#));
            assert!(!agree("It is Paris", r#"{"options":{"temperature":0}}"#));
            assert!(agree("It is Paris", "{}"));
            assert!(!agree("", "{}"));
        }
    }
}

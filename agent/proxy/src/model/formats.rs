//! Knows the requests and answers of language models: OpenAI's chat, completions and responses, Anthropic's messages,
//! Ollama's chat and generate, and llama.cpp's `/completion`.

use serde::Deserialize;
use serde_json::Value;

/// What a request says about how to generate its answer.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Sampling {
    temperature: Option<f64>,
    top_k: Option<i64>,
    /// These five are names for one limit. Some clients send several, to suit any server.
    max_tokens: Option<i64>,
    max_completion_tokens: Option<i64>,
    max_output_tokens: Option<i64>,
    n_predict: Option<i64>,
    num_predict: Option<i64>,
    /// Ollama has these keys one level down.
    options: Option<Box<Self>>,
}

impl Sampling {
    pub(super) fn of(request: &[u8]) -> Self {
        let mut sampling: Self = serde_json::from_slice(request).unwrap_or_default();
        match sampling.options.take() {
            Some(options) => *options,
            None => sampling,
        }
    }

    pub(super) fn is_deterministic(&self) -> bool {
        self.temperature == Some(0.0) || self.top_k == Some(1)
    }

    /// Whether the client's own limit explains that an answer was cut at this length. Half of it is enough, since words
    /// or events stand for tokens if the server counts none.
    pub(super) fn explains_cut_at(&self, tokens: u64) -> bool {
        let limits = [
            self.max_tokens,
            self.max_completion_tokens,
            self.max_output_tokens,
            self.n_predict,
            self.num_predict,
        ];
        limits.into_iter().flatten().any(|limit| limit > 0 && tokens >= limit.unsigned_abs() / 2)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Finish {
    /// The model has said what it had to say.
    Stop,
    /// A limit on tokens, or the size of the context, has cut it off.
    Length,
    /// The server has given up on it.
    Abort,
}

/// A whole answer, or one event of a stream.
#[derive(Default)]
pub(super) struct Part {
    /// This includes the names and arguments of tool calls.
    pub(super) text: String,
    pub(super) reasoning: String,
    pub(super) finish: Option<Finish>,
    /// The server's own count for the answer so far.
    pub(super) tokens: Option<u64>,
}

impl Part {
    /// Returns `None` for JSON in none of the formats.
    pub(super) fn of(json: &Value) -> Option<Self> {
        if json["object"] == "response" {
            return Some(Self::of_response(json));
        }
        match json["type"].as_str() {
            Some("message") if json["content"].is_array() => Some(Self::of_message(json)),
            Some("message_start") => Some(Self::default()),
            Some("content_block_start") => {
                Some(Self { text: join(&[&json["content_block"]["name"]]), ..Self::default() })
            }
            Some("content_block_delta" | "message_delta") => Some(Self::of_message_event(json)),
            Some(kind) if kind.starts_with("response.") => Some(Self::of_response_event(kind, json)),
            _ => Self::of_completion(json),
        }
    }

    /// Reads a whole answer of `/v1/responses`.
    fn of_response(response: &Value) -> Self {
        let mut part = Self::end_of_response(response);
        for item in items(&response["output"]) {
            let text = if item["type"] == "reasoning" { &mut part.reasoning } else { &mut part.text };
            *text += &join(&[&item["name"], &item["arguments"]]);
            for piece in items(&item["content"]).chain(items(&item["summary"])) {
                *text += &join(&[&piece["text"], &piece["refusal"]]);
            }
        }
        part
    }

    /// Only new text counts, since the events that close an item or the response repeat all of it.
    fn of_response_event(kind: &str, event: &Value) -> Self {
        let text = match kind {
            "response.reasoning_text.delta" | "response.reasoning_summary_text.delta" => {
                return Self { reasoning: join(&[&event["delta"]]), ..Self::default() };
            }
            "response.output_text.delta"
            | "response.refusal.delta"
            | "response.function_call_arguments.delta" => &event["delta"],
            "response.output_item.added" => &event["item"]["name"],
            _ => return Self::end_of_response(&event["response"]),
        };
        Self { text: join(&[text]), ..Self::default() }
    }

    fn end_of_response(response: &Value) -> Self {
        let finish = match response["status"].as_str() {
            Some("completed") => Some(Finish::Stop),
            Some("incomplete") => Some(Finish::Length),
            Some("failed" | "cancelled") => Some(Finish::Abort),
            _ => None,
        };
        Self { finish, tokens: response["usage"]["output_tokens"].as_u64(), ..Self::default() }
    }

    /// Reads a whole answer of `/v1/messages`.
    fn of_message(message: &Value) -> Self {
        let mut part = Self::end_of_message(&message["stop_reason"], &message["usage"]);
        for block in items(&message["content"]) {
            part.text += &join(&[&block["text"], &block["name"], &block["input"]]);
            part.reasoning += &join(&[&block["thinking"]]);
        }
        part
    }

    fn of_message_event(event: &Value) -> Self {
        let delta = &event["delta"];
        Self {
            text: join(&[&delta["text"], &delta["partial_json"]]),
            reasoning: join(&[&delta["thinking"]]),
            ..Self::end_of_message(&delta["stop_reason"], &event["usage"])
        }
    }

    fn end_of_message(stop_reason: &Value, usage: &Value) -> Self {
        let finish = stop_reason.as_str().map(|reason| match reason {
            "max_tokens" | "model_context_window_exceeded" => Finish::Length,
            _ => Finish::Stop,
        });
        Self { finish, tokens: usage["output_tokens"].as_u64(), ..Self::default() }
    }

    /// Reads the other formats, whose events have the shape of a whole answer.
    fn of_completion(json: &Value) -> Option<Self> {
        let choice = &json["choices"][0];
        let (message, plain) = if choice["delta"].is_object() {
            (&choice["delta"], &choice["text"])
        } else if json["choices"].is_array() {
            (&choice["message"], &choice["text"])
        } else if json["done"].is_boolean() {
            (&json["message"], &json["response"])
        } else if json["stop"].is_boolean() {
            (&json["message"], &json["content"])
        } else {
            return None;
        };

        let mut text = join(&[plain, &message["content"]]);
        for call in items(&message["tool_calls"]) {
            text += &join(&[&call["function"]["name"], &call["function"]["arguments"]]);
        }
        let reasoning = join(&[
            &message["reasoning_content"],
            &message["reasoning"],
            &message["thinking"],
            &json["thinking"],
        ]);
        let counts = [&json["usage"]["completion_tokens"], &json["eval_count"], &json["tokens_predicted"]];
        Some(Self {
            text,
            reasoning,
            finish: finish_of(json),
            tokens: counts.into_iter().find_map(Value::as_u64),
        })
    }
}

fn finish_of(json: &Value) -> Option<Finish> {
    let reason = &json["choices"][0]["finish_reason"];
    if reason == "abort" || reason == "error" {
        return Some(Finish::Abort);
    }
    if reason == "length" || json["done_reason"] == "length" || json["stop_type"] == "limit" {
        return Some(Finish::Length);
    }
    if reason.is_string() || json["done"] == true || json["stop"] == true {
        return Some(Finish::Stop);
    }
    None
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn join(values: &[&Value]) -> String {
    let mut text = String::new();
    for value in values {
        match value {
            Value::Null => {}
            Value::String(part) => text += part,
            other => text += &other.to_string(),
        }
    }
    text
}

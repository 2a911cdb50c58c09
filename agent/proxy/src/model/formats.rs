//! Knows the requests and answers of language models: OpenAI's chat and completions, Ollama's chat and generate, and
//! llama.cpp's `/completion`.

use serde::Deserialize;
use serde_json::Value;

/// What a request says about how to generate its answer.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Sampling {
    temperature: Option<f64>,
    top_k: Option<i64>,
    #[serde(alias = "max_completion_tokens", alias = "n_predict", alias = "num_predict")]
    max_tokens: Option<i64>,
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
        self.max_tokens.is_some_and(|limit| limit > 0 && tokens >= limit.unsigned_abs() / 2)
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
        for call in message["tool_calls"].as_array().into_iter().flatten() {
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

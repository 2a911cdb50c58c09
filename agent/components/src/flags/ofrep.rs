//! Answers a request of OpenFeature's remote evaluation protocol (OFREP).
//!
//! `POST /ofrep/v1/evaluate/flags[/KEY]` asks all components, and of two with one key the first by name answers.
//! `/COMPONENT` before that path asks only one.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use groundswell_http::Body;
use groundswell_http::budget::Budget;
use groundswell_protocol::digest::Digest;
use groundswell_settings::flags::{Failure, Flag, FlagSet};
use groundswell_units::clock::unix_ms;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::header::{CONTENT_TYPE, ETAG, HeaderValue, IF_NONE_MATCH};
use hyper::{Method, Request, Response, StatusCode};
use percent_encoding::percent_decode_str;
use serde::Serialize;
use serde_json::{Map, Value, json};
use tokio::time::timeout;

use super::{Flags, State};

const PATH: &str = "/ofrep/v1/evaluate/flags";
const BODY_MAX: usize = 256 * 1024;
const ANSWER_MAX: usize = 16 << 20;
/// How long all flags of one request may take. No other request is answered meanwhile.
const EVALUATION_TIME_MAX: Duration = Duration::from_secs(2);
/// How long a client may take to send a body, or pause in reading an answer.
pub(super) const TRANSFER_TIMEOUT: Duration = Duration::from_secs(30);

/// Answers a request. The answer counts against the budget of memory until its client has read it.
pub(super) async fn handle(flags: &Flags, budget: &Budget, request: Request<Incoming>) -> Response<Body> {
    let mut response = answer(flags, budget, request).await;
    let mut share = budget.share();
    if !share.try_grow(response.body().capacity()) {
        response = busy();
    }
    response.map(|body| share.holding(body).into())
}

async fn answer(flags: &Flags, budget: &Budget, request: Request<Incoming>) -> Response<Vec<u8>> {
    let (head, body) = request.into_parts();
    if head.method != Method::POST {
        return usage(StatusCode::METHOD_NOT_ALLOWED);
    }
    let Some((component, key)) = head.uri.path().split_once(PATH) else {
        return usage(StatusCode::NOT_FOUND);
    };
    let component = component.trim_matches('/');
    let key = percent_decode_str(key.trim_start_matches('/')).decode_utf8_lossy();
    let key = if key.is_empty() { None } else { Some(&*key) };

    // Nothing is awaited once the body is there, so only one context is ever parsed at a time.
    let body =
        timeout(TRANSFER_TIMEOUT, read_body(body, budget)).await.unwrap_or(Err(BodyError::CutOffOrTooLarge));
    let mut context = match body.and_then(|bytes| context_of(&bytes)) {
        Ok(context) => context,
        Err(BodyError::NoMemory) => return busy(),
        Err(error) => return fail(StatusCode::BAD_REQUEST, key, "INVALID_CONTEXT", error.to_string()),
    };

    let state = flags.state();
    match key {
        Some(key) => answer_one(&state, component, key, &mut context),
        None => answer_all(&state, component, &mut context, head.headers.get(IF_NONE_MATCH)),
    }
}

/// Returns the flags of `component`, or if that is empty those of all components, in the order of their names.
fn sets_of<'a>(state: &'a State, component: &str) -> impl DoubleEndedIterator<Item = &'a FlagSet> {
    let chosen =
        state.components.iter().filter(move |(name, _)| component.is_empty() || name.as_str() == component);
    chosen.map(|(_, flags)| &*flags.set)
}

fn answer_one(state: &State, component: &str, key: &str, context: &mut Value) -> Response<Vec<u8>> {
    let Some(flag) = sets_of(state, component).find_map(|set| set.flags.get(key)) else {
        let why = format!("this machine has no flag {key}");
        return fail(StatusCode::NOT_FOUND, Some(key), "FLAG_NOT_FOUND", why);
    };

    let evaluation = evaluate(state, key, flag, context);
    let status = match evaluation {
        Evaluation::Success { .. } => StatusCode::OK,
        Evaluation::Failure { .. } => StatusCode::BAD_REQUEST,
    };
    respond(status, encode(&evaluation))
}

fn answer_all(
    state: &State,
    component: &str,
    context: &mut Value,
    known_tag: Option<&HeaderValue>,
) -> Response<Vec<u8>> {
    let mut flags = BTreeMap::new();
    let mut metadata = Map::new();
    // In reverse, so that the first component by name overwrites the others.
    for set in sets_of(state, component).rev() {
        flags.extend(&set.flags);
        metadata.extend(set.metadata.clone());
    }

    let evaluations = flags.into_iter().map(|(key, flag)| evaluate(state, key, flag, context));
    match encode_all(evaluations, &metadata) {
        Ok(body) => respond_to_bulk(body, known_tag),
        Err(why) => {
            let why = format!("{why}: ask for one flag, or for one component's");
            fail(StatusCode::BAD_REQUEST, None, "GENERAL", why)
        }
    }
}

fn usage(status: StatusCode) -> Response<Vec<u8>> {
    fail(status, None, "GENERAL", format!("ask with POST {PATH}/KEY and {{\"context\": {{}}}}"))
}

/// The JSON of the answer for one flag.
#[derive(Serialize)]
#[serde(untagged, rename_all_fields = "camelCase")]
enum Evaluation<'a> {
    Success {
        key: &'a str,
        #[serde(skip_serializing_if = "Option::is_none")]
        value: Option<&'a Value>,
        #[serde(skip_serializing_if = "Option::is_none")]
        variant: Option<&'a str>,
        reason: &'static str,
        metadata: Cow<'a, Map<String, Value>>,
    },
    Failure {
        #[serde(skip_serializing_if = "Option::is_none")]
        key: Option<&'a str>,
        error_code: &'static str,
        error_details: String,
    },
}

fn evaluate<'a>(state: &State, key: &'a str, flag: &'a Flag, context: &mut Value) -> Evaluation<'a> {
    let mut metadata = Cow::Borrowed(&flag.metadata);
    let answer = match state.kills.get(key) {
        Some(kill) => {
            metadata.to_mut().insert("killed".to_owned(), true.into());
            Ok(flag.killed(kill))
        }
        None => flag.evaluate(key, context, unix_ms() / 1000),
    };
    match answer {
        Ok(answer) => {
            let (variant, value) = answer.variant.unzip();
            Evaluation::Success { key, value, variant, reason: answer.reason, metadata }
        }
        Err(Failure { code, details }) => {
            Evaluation::Failure { key: Some(key), error_code: code, error_details: details }
        }
    }
}

fn respond(status: StatusCode, body: Vec<u8>) -> Response<Vec<u8>> {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

fn encode(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("BUG: an answer is plain data")
}

fn fail(
    status: StatusCode,
    key: Option<&str>,
    error_code: &'static str,
    error_details: String,
) -> Response<Vec<u8>> {
    respond(status, encode(&Evaluation::Failure { key, error_code, error_details }))
}

fn busy() -> Response<Vec<u8>> {
    fail(StatusCode::SERVICE_UNAVAILABLE, None, "GENERAL", BodyError::NoMemory.to_string())
}

/// Why a request's body gives no context.
#[derive(Debug, thiserror::Error)]
enum BodyError {
    #[error("other large requests fill the memory for them: try again")]
    NoMemory,
    #[error("the request is cut off, or has more than 256 KiB")]
    CutOffOrTooLarge,
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error("\"context\" must be an object")]
    NoObject,
}

#[derive(Debug, thiserror::Error)]
enum BulkError {
    #[error("all flags together have more than {} MiB", ANSWER_MAX >> 20)]
    TooLarge,
    #[error("all flags together take more than {EVALUATION_TIME_MAX:?} for this context")]
    TooSlow,
}

/// Reads a request's body. One for which there is no memory is still read to its end, or the client would miss the answer.
async fn read_body(mut body: Incoming, budget: &Budget) -> Result<Vec<u8>, BodyError> {
    let mut buffer = Some((Vec::new(), budget.share()));
    let mut length = 0;
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|_| BodyError::CutOffOrTooLarge)?;
        let Ok(data) = frame.into_data() else { continue };
        length += data.len();
        if length > BODY_MAX {
            return Err(BodyError::CutOffOrTooLarge);
        }

        let Some((bytes, share)) = &mut buffer else { continue };
        if share.try_grow(data.len()) {
            bytes.extend_from_slice(&data);
        } else {
            buffer = None;
        }
    }
    let (bytes, _share) = buffer.ok_or(BodyError::NoMemory)?;
    Ok(bytes)
}

/// Parses a body of the form `{"context": {...}}`. Both the body and its context may be absent.
fn context_of(bytes: &[u8]) -> Result<Value, BodyError> {
    let request = if bytes.trim_ascii().is_empty() { Ok(Map::new()) } else { serde_json::from_slice(bytes) };
    match request?.remove("context") {
        None | Some(Value::Null) => Ok(json!({})),
        Some(context) if context.is_object() => Ok(context),
        Some(_) => Err(BodyError::NoObject),
    }
}

/// Encodes the answer for all flags one flag at a time, so that it can give up at the limits of size and time.
fn encode_all<'a>(
    flags: impl Iterator<Item = Evaluation<'a>>,
    metadata: &Map<String, Value>,
) -> Result<Vec<u8>, BulkError> {
    let mut body = br#"{"flags":["#.to_vec();
    let began = Instant::now();
    for (index, flag) in flags.enumerate() {
        if index > 0 {
            body.push(b',');
        }
        body.append(&mut encode(&flag));

        if body.len() > ANSWER_MAX {
            return Err(BulkError::TooLarge);
        }
        if began.elapsed() > EVALUATION_TIME_MAX {
            return Err(BulkError::TooSlow);
        }
    }
    Ok([&body[..], br#"],"metadata":"#, &encode(metadata), b"}"].concat())
}

/// Adds an ETag, and sends no body if the client has it. The tag is a hash of the answer, so it changes with the
/// context, the time and a kill too.
fn respond_to_bulk(body: Vec<u8>, known: Option<&HeaderValue>) -> Response<Vec<u8>> {
    let tag = HeaderValue::try_from(format!("\"{}\"", Digest::of(&body))).expect("BUG: hexadecimal digits");
    let is_cached = known.is_some_and(|known| known.as_bytes().ends_with(tag.as_bytes()));
    let mut response =
        if is_cached { respond(StatusCode::NOT_MODIFIED, Vec::new()) } else { respond(StatusCode::OK, body) };
    response.headers_mut().insert(ETAG, tag);
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_answer_for_all_flags_is_bounded() {
        let flag = json!({"variants": {"on": "x".repeat(1 << 16)}, "defaultVariant": "on"});
        let set = FlagSet::parse(&json!({"flags": {"new": flag}})).unwrap();
        let all = |count| {
            let one = |_| evaluate(&State::default(), "new", &set.flags["new"], &mut json!({}));
            encode_all((0..count).map(one), &Map::new())
        };
        let two: Value = serde_json::from_slice(&all(2).unwrap()).unwrap();
        assert_eq!((&two["flags"][1]["variant"], &two["metadata"]), (&json!("on"), &json!({})));
        assert!(all(usize::MAX).unwrap_err().to_string().contains("all flags together"));
    }
}

//! Answers OpenFeature's remote evaluation protocol (OFREP), on a thread of its own so that rollouts delay no answer.
//!
//! `POST /ofrep/v1/evaluate/flags[/KEY]` asks all components, and of two with one key the first by name answers.
//! `/COMPONENT` before that path asks only one.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use groundswell_http::Body;
use groundswell_http::budget::Budget;
use groundswell_http::server::{self, Handler, Limits};
use groundswell_protocol::digest::Digest;
use groundswell_settings::flags::{Failure, Flag};
use groundswell_units::clock::unix_ms;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::header::{CONTENT_TYPE, ETAG, HeaderValue, IF_NONE_MATCH};
use hyper::{Method, Request, Response, StatusCode};
use percent_encoding::percent_decode_str;
use rustix::process::{Resource, getrlimit};
use serde::Serialize;
use serde_json::{Map, Value, json};
use tokio_util::sync::CancellationToken;

use super::{Flags, State};

const PATH: &str = "/ofrep/v1/evaluate/flags";
/// That of flagd, where OpenFeature's providers look by default.
pub const USUAL_ADDRESS: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 8016);
const BIND_PAUSE: Duration = Duration::from_secs(2);
const HEAD_MAX: usize = 16 * 1024;
const BODY_MAX: usize = 256 * 1024;
const ANSWER_MAX: usize = 16 << 20;
/// For all bodies and answers together, beyond the first bytes of each.
const MEMORY_MAX: usize = 64 << 20;
const SMALL: usize = 8 * 1024;
/// For all flags of one request, during which no other is answered.
const EVALUATION_TIME_MAX: Duration = Duration::from_secs(2);
/// For a body, and for a pause in taking an answer.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(30);
/// Longer than the pools of HTTP clients keep a connection.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);
const CONNECTIONS_MAX: u64 = 8_192;
const BACKLOG: i32 = 4_096;

pub fn bind(address: SocketAddr) -> io::Result<std::net::TcpListener> {
    let socket = socket2::Socket::new(socket2::Domain::for_address(address), socket2::Type::STREAM, None)?;
    socket.set_reuse_address(true)?;
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    // Many workers of a service start at once.
    socket.listen(BACKLOG)?;
    Ok(socket.into())
}

/// Connections queue until `ready` ends, so that none is told of a flag's absence during a start.
pub fn start(
    listener: std::net::TcpListener,
    flags: Arc<Flags>,
    ready: impl Future<Output = ()> + Send + 'static,
    stop: CancellationToken,
) -> io::Result<()> {
    let address = listener.local_addr()?;
    flags.listen.get_or_init(|| address);
    let budget = Budget::new(MEMORY_MAX, SMALL);
    let handler = Handler::new(move |request| {
        let flags = Arc::clone(&flags);
        let budget = budget.clone();
        async move { within(&budget, answer(&flags, &budget, request).await) }
    });
    let serve = async move {
        stop.run_until_cancelled(ready).await;
        server::serve(tokio::net::TcpListener::from_std(listener)?, limits(), handler, stop).await;
        Ok(())
    };
    let thread = std::thread::Builder::new().name("flags".to_owned()).spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        if let Err(error) = runtime.and_then(|runtime| runtime.block_on(serve)) {
            tracing::error!("Flags are not answered: {error}.");
        }
    });
    thread.map(drop)
}

/// For a machine whose `agent.toml` names no address: it listens at the usual one once it has flags.
pub async fn start_when_needed(
    flags: Arc<Flags>,
    ready: impl Future<Output = ()> + Send + 'static,
    stop: CancellationToken,
) {
    flags.until_any().await;
    let listener = loop {
        match bind(USUAL_ADDRESS) {
            Ok(listener) => break listener,
            // The status of the component says so.
            Err(_) => tokio::time::sleep(BIND_PAUSE).await,
        }
    };
    if let Err(error) = start(listener, flags, ready, stop) {
        tracing::error!("Flags are not answered: {error}.");
    }
}

fn limits() -> Limits {
    // The other half of the descriptors is for rollouts.
    let most =
        getrlimit(Resource::Nofile).current.map_or(CONNECTIONS_MAX, |all| (all / 2).min(CONNECTIONS_MAX));
    let connections = usize::try_from(most).unwrap_or(1);
    Limits { connections, buffer: HEAD_MAX, head_time: IDLE_TIMEOUT, unread_time: Some(TRANSFER_TIMEOUT) }
}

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
        metadata: std::borrow::Cow<'a, Map<String, Value>>,
    },
    Failure {
        #[serde(skip_serializing_if = "Option::is_none")]
        key: Option<&'a str>,
        error_code: &'static str,
        error_details: String,
    },
}

fn evaluate<'a>(state: &State, key: &'a str, flag: &'a Flag, context: &mut Value) -> Evaluation<'a> {
    let mut metadata = std::borrow::Cow::Borrowed(&flag.metadata);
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
    let why = "other large requests fill the memory for them: try again";
    fail(StatusCode::SERVICE_UNAVAILABLE, None, "GENERAL", why.to_owned())
}

/// An answer takes memory until its client has read it.
fn within(budget: &Budget, response: Response<Vec<u8>>) -> Response<Body> {
    let mut share = budget.share();
    let response = if share.try_grow(response.body().capacity()) { response } else { busy() };
    response.map(|body| share.holding(body).into())
}

/// `None` if there was no room for it. It is still read, or the client would miss the answer.
async fn read_body(mut body: Incoming, budget: &Budget) -> Result<Option<Vec<u8>>, String> {
    let mut kept = Some((Vec::new(), budget.share()));
    let mut length = 0;
    let read = async {
        while let Some(frame) = body.frame().await {
            let Ok(data) = frame.ok()?.into_data() else { continue };
            length = Some(length + data.len()).filter(|length| *length <= BODY_MAX)?;
            kept.take_if(|(_, share)| !share.try_grow(data.len()));
            kept.iter_mut().for_each(|(bytes, _)| bytes.extend_from_slice(&data));
        }
        Some(())
    };
    let read = tokio::time::timeout(TRANSFER_TIMEOUT, read).await.ok().flatten();
    read.ok_or("the request is cut off, or has more than 256 KiB")?;
    Ok(kept.map(|(bytes, _)| bytes))
}

fn context_of(bytes: &[u8]) -> Result<Value, String> {
    let request = if bytes.trim_ascii().is_empty() { Ok(Map::new()) } else { serde_json::from_slice(bytes) };
    match request.map_err(|error| error.to_string())?.remove("context") {
        None | Some(Value::Null) => Ok(json!({})),
        Some(context) if context.is_object() => Ok(context),
        Some(_) => Err("\"context\" must be an object".to_owned()),
    }
}

/// Nothing is awaited once the body is there, so only one context is ever parsed at a time.
async fn answer(flags: &Flags, budget: &Budget, request: Request<Incoming>) -> Response<Vec<u8>> {
    let (head, body) = request.into_parts();
    let Some((only, key)) = head.uri.path().split_once(PATH).filter(|_| head.method == Method::POST) else {
        let status =
            if head.method == Method::POST { StatusCode::NOT_FOUND } else { StatusCode::METHOD_NOT_ALLOWED };
        return fail(status, None, "GENERAL", format!("ask with POST {PATH}/KEY and {{\"context\": {{}}}}"));
    };
    let only = only.trim_matches('/');
    let key = percent_decode_str(key.trim_start_matches('/')).decode_utf8_lossy();
    let key = Some(key.as_ref()).filter(|key| !key.is_empty());
    let mut context =
        match read_body(body, budget).await.and_then(|bytes| bytes.as_deref().map(context_of).transpose()) {
            Ok(Some(context)) => context,
            Ok(None) => return busy(),
            Err(why) => return fail(StatusCode::BAD_REQUEST, key, "INVALID_CONTEXT", why),
        };
    let state = flags.state();
    let chosen = state.sets.iter().filter(|(name, _)| only.is_empty() || name.as_str() == only);
    let mut sets = chosen.map(|(_, (_, set))| set);
    let Some(key) = key else {
        let mut all = std::collections::BTreeMap::new();
        let mut metadata = Map::new();
        for set in sets.rev() {
            all.extend(&set.flags);
            metadata.extend(set.metadata.clone());
        }
        let flags = all.into_iter().map(|(key, flag)| evaluate(&state, key, flag, &mut context));
        return match encode_all(flags, &metadata) {
            Ok(body) => respond_to_bulk(body, head.headers.get(IF_NONE_MATCH)),
            Err(why) => fail(
                StatusCode::BAD_REQUEST,
                None,
                "GENERAL",
                format!("{why}: ask for one flag, or for one component's"),
            ),
        };
    };
    match sets.find_map(|set| set.flags.get(key)).map(|flag| evaluate(&state, key, flag, &mut context)) {
        Some(success @ Evaluation::Success { .. }) => respond(StatusCode::OK, encode(&success)),
        Some(failure) => respond(StatusCode::BAD_REQUEST, encode(&failure)),
        None => fail(
            StatusCode::NOT_FOUND,
            Some(key),
            "FLAG_NOT_FOUND",
            format!("this machine has no flag {key}"),
        ),
    }
}

fn encode_all<'a>(
    flags: impl Iterator<Item = Evaluation<'a>>,
    metadata: &Map<String, Value>,
) -> Result<Vec<u8>, String> {
    let mut body = br#"{"flags":["#.to_vec();
    let began = Instant::now();
    for (index, flag) in flags.enumerate() {
        body.extend((index > 0).then_some(b','));
        body.append(&mut encode(&flag));
        if body.len() > ANSWER_MAX {
            return Err(format!("all flags together have more than {} MiB", ANSWER_MAX >> 20));
        }
        if began.elapsed() > EVALUATION_TIME_MAX {
            return Err(format!(
                "all flags together take more than {EVALUATION_TIME_MAX:?} for this context"
            ));
        }
    }
    Ok([&body[..], br#"],"metadata":"#, &encode(metadata), b"}"].concat())
}

/// The tag is of the answer, so it changes with the context, the time and a kill too.
fn respond_to_bulk(body: Vec<u8>, known: Option<&HeaderValue>) -> Response<Vec<u8>> {
    let tag = HeaderValue::try_from(format!("\"{}\"", Digest::of(&body))).expect("BUG: hexadecimal digits");
    let mut response = if known.is_some_and(|known| known.as_bytes().ends_with(tag.as_bytes())) {
        respond(StatusCode::NOT_MODIFIED, Vec::new())
    } else {
        respond(StatusCode::OK, body)
    };
    response.headers_mut().insert(ETAG, tag);
    response
}

#[cfg(test)]
mod tests {
    use groundswell_settings::flags::FlagSet;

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
        assert!(all(usize::MAX).unwrap_err().contains("all flags together"));
    }
}

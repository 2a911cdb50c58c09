//! The demo's service: a small HTTP server configured by each version's `service.toml`.
//!
//! It takes its socket from `LISTEN_FDS` and sends `READY=1`. On SIGTERM it stops accepting, finishes open requests and
//! exits. There is no keep-alive, so a version switch never cuts an idle connection. `/metrics` has the times of its
//! answers to `/`, under OpenTelemetry's name for them.

use groundswell_http::Body;
use groundswell_http::server::{self, Handler, Limits};
use hyper::header::{CONNECTION, CONTENT_TYPE, HeaderValue};
use hyper::{Method, Response, StatusCode};
use listenfd::ListenFd;
use parking_lot::Mutex;
use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;
use serde::Deserialize;
use std::io::{self, Read, Write};
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::time::{Instant, timeout};
use tokio_util::task::TaskTracker;

/// The hidden subcommand of `swell` that must call [`run`].
pub const DEMO_SERVICE_COMMAND: &str = "demo-service";
/// Relative to the version's directory.
const SETTINGS_FILE: &str = "service.toml";
const SETTINGS_BYTES_MAX: u64 = 64 * 1024;
/// Covers reading the request and writing the response.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(5);
const LIMITS: Limits =
    Limits { connections: 512, buffer: 8 << 10, head_time: CONNECTION_TIMEOUT, unread_time: None };

/// Why the service could not start.
#[derive(Debug, thiserror::Error)]
pub enum DemoServiceError {
    /// The release has no valid settings file.
    #[error("{} cannot be used: {what}", path.display())]
    Settings { path: PathBuf, what: String },
    /// It was not started by an agent.
    #[error("no listening socket was handed over (LISTEN_FDS); `swell demo-service` is started by the agent")]
    NoSocket,
    #[error("the demo's service cannot run: {0}")]
    System(#[from] io::Error),
}

/// How one version behaves.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Settings {
    /// The response to `GET /`.
    version: String,
    /// After this uptime, requests get status 500.
    fail_after_ms: Option<u64>,
    /// After this uptime, the process exits with code 1.
    exit_after_ms: Option<u64>,
    start_delay_ms: Option<u64>,
    /// How long an answer to `/` takes.
    work_ms: Option<u64>,
    /// Every so many requests for `/`, one gets status 500.
    fail_every: Option<u64>,
    /// Memory that each request for `/` leaves behind.
    leak_bytes: Option<usize>,
}

/// Serves the version in `directory` until SIGTERM or `exit_after_ms`.
pub fn run(directory: &Path) -> Result<(), DemoServiceError> {
    let settings = read_settings(&directory.join(SETTINGS_FILE))?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(serve(settings))
}

fn read_settings(path: &Path) -> Result<Settings, DemoServiceError> {
    let refused = |what: String| DemoServiceError::Settings { path: path.to_owned(), what };
    let mut text = String::new();
    let read =
        std::fs::File::open(path).and_then(|file| file.take(SETTINGS_BYTES_MAX).read_to_string(&mut text));
    read.map_err(|error| refused(error.to_string()))?;
    toml::from_str(&text).map_err(|error| refused(error.message().to_owned()))
}

async fn serve(settings: Settings) -> Result<(), DemoServiceError> {
    let mut terminate = signal(SignalKind::terminate())?;
    let listener = inherited_listener()?;
    let delay = Duration::from_millis(settings.start_delay_ms.unwrap_or(0));
    if timeout(delay, terminate.recv()).await.is_ok() {
        return Ok(());
    }
    let service = Arc::new(Service::new(settings));
    notify_ready()?;
    tokio::select! {
        () = service.scheduled_exit() => {
            let version = &service.settings.version;
            let _ = writeln!(io::stderr(), "version {version} ends by itself, as its settings say");
            std::process::exit(1);
        }
        () = accept_until(&mut terminate, listener, Arc::clone(&service)) => Ok(()),
    }
}

fn inherited_listener() -> Result<TcpListener, DemoServiceError> {
    let listener = ListenFd::from_env().take_tcp_listener(0)?.ok_or(DemoServiceError::NoSocket)?;
    listener.set_nonblocking(true)?;
    Ok(TcpListener::from_std(listener)?)
}

/// Sends sd_notify(3) if `NOTIFY_SOCKET` is set.
fn notify_ready() -> io::Result<()> {
    if let Some(path) = std::env::var_os("NOTIFY_SOCKET") {
        UnixDatagram::unbound()?.send_to(b"READY=1", Path::new(&path))?;
    }
    Ok(())
}

/// Serves connections until SIGTERM, and then waits for those that are open.
async fn accept_until(terminate: &mut Signal, listener: TcpListener, service: Arc<Service>) {
    let handler = Handler::new(move |request| {
        let service = Arc::clone(&service);
        async move { service.answer(request.method(), request.uri().path()).await }
    });
    let connections = TaskTracker::new();
    let accepting = server::accept(listener, LIMITS, |stream, _, place| {
        // It is not closed at the signal, since its one request may be on the way.
        let never = Box::pin(std::future::pending());
        let serving = server::serve_connection(Box::new(stream), LIMITS, handler.clone(), never);
        connections.spawn(async move {
            let _ = timeout(CONNECTION_TIMEOUT, serving).await;
            drop(place);
        });
    });
    tokio::select! {
        // Check the signal first: under load there is always another connection. The next version accepts those
        // still queued.
        biased;
        _ = terminate.recv() => {}
        () = accepting => {}
    }
    connections.close();
    connections.wait().await;
}

struct Service {
    settings: Settings,
    started: Instant,
    requests: AtomicU64,
    leaked: Mutex<Vec<Vec<u8>>>,
    durations: Durations,
    registry: Registry,
}

type Durations = Family<[(&'static str, u16); 1], Histogram>;

impl Service {
    fn new(settings: Settings) -> Self {
        let durations: Durations =
            Family::new_with_constructor(|| Histogram::new(exponential_buckets(0.001, 1.15, 48)));
        let mut registry = Registry::default();
        registry.register("http_server_request_duration_seconds", "Time to answer", durations.clone());
        Self {
            settings,
            started: Instant::now(),
            requests: AtomicU64::new(0),
            leaked: Mutex::default(),
            durations,
            registry,
        }
    }

    async fn scheduled_exit(&self) {
        match self.settings.exit_after_ms {
            Some(age) => tokio::time::sleep_until(self.started + Duration::from_millis(age)).await,
            None => std::future::pending().await,
        }
    }

    async fn answer(&self, method: &Method, path: &str) -> Response<Body> {
        let (status, body) = match path {
            _ if method != Method::GET => (StatusCode::METHOD_NOT_ALLOWED, "only GET\n".to_owned()),
            "/" => self.work().await,
            "/metrics" => {
                let mut text = String::new();
                // Writing to a string cannot fail.
                let _ = encode(&mut text, &self.registry);
                (StatusCode::OK, text)
            }
            "/health" if self.fails() => self.failure(),
            "/health" => (StatusCode::OK, "ok\n".to_owned()),
            _ => (StatusCode::NOT_FOUND, "not found\n".to_owned()),
        };
        let mut response = Response::new(body.into());
        *response.status_mut() = status;
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/plain"));
        response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        response
    }

    /// Answers `/`, with the delay, leak and failures that the settings ask for.
    async fn work(&self) -> (StatusCode, String) {
        let began = Instant::now();
        let number = self.requests.fetch_add(1, Ordering::Relaxed) + 1;
        if let Some(milliseconds) = self.settings.work_ms {
            tokio::time::sleep(Duration::from_millis(milliseconds)).await;
        }
        if let Some(bytes) = self.settings.leak_bytes {
            // Not zeros, which the kernel would not have to store.
            self.leaked.lock().push(vec![1; bytes]);
        }
        let fails =
            self.fails() || self.settings.fail_every.is_some_and(|every| number.is_multiple_of(every));
        let (status, body) =
            if fails { self.failure() } else { (StatusCode::OK, format!("{}\n", self.settings.version)) };
        let labels = [("http_response_status_code", status.as_u16())];
        self.durations.get_or_create(&labels).observe(began.elapsed().as_secs_f64());
        (status, body)
    }

    fn failure(&self) -> (StatusCode, String) {
        (StatusCode::INTERNAL_SERVER_ERROR, format!("version {} has failed\n", self.settings.version))
    }

    fn fails(&self) -> bool {
        self.settings.fail_after_ms.is_some_and(|age| self.started.elapsed() >= Duration::from_millis(age))
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn missing_or_invalid_settings_are_rejected() {
        let directory = tempfile::tempdir().expect("directory");
        assert!(run(directory.path()).unwrap_err().to_string().contains("service.toml"));
        for text in ["", "version = 1", "version = \"1\"\nfails = true"] {
            std::fs::write(directory.path().join(SETTINGS_FILE), text).expect("write");
            assert_matches!(run(directory.path()), Err(DemoServiceError::Settings { .. }), "{text:?}");
        }
    }
}

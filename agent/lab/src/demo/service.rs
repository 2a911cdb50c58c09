//! The demo's service: a small HTTP server configured by each version's `service.toml`.
//!
//! It takes its socket from `LISTEN_FDS` and sends `READY=1`. On SIGTERM it stops accepting, finishes open requests and
//! exits. There is no keep-alive, so a version switch never cuts an idle connection. `/metrics` has the times of its
//! answers to `/`, under OpenTelemetry's name for them.

use listenfd::ListenFd;
use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;
use serde::Deserialize;
use std::io::{self, Read, Write};
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};

/// The hidden subcommand of `swell` that must call [`run`].
pub const DEMO_SERVICE_COMMAND: &str = "demo-service";
/// Relative to the version's directory.
const SETTINGS_FILE: &str = "service.toml";
const SETTINGS_BYTES_MAX: u64 = 64 * 1024;
/// Longest request head that is read.
const HEAD_MAX: usize = 8 * 1024;
/// Further connections wait in the listen backlog.
const CONNECTIONS_MAX: usize = 512;
/// Covers reading the request and writing the response.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(5);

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
        outcome = accept_until(&mut terminate, listener, &service) => Ok(outcome?),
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

async fn accept_until(
    terminate: &mut Signal,
    listener: TcpListener,
    service: &Arc<Service>,
) -> io::Result<()> {
    let permits = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    loop {
        let permit = Arc::clone(&permits).acquire_owned().await.map_err(io::Error::other)?;
        let stream = tokio::select! {
            // Check the signal first: under load there is always another connection. The next version accepts those
            // still queued.
            biased;
            _ = terminate.recv() => break,
            accepted = listener.accept() => accepted.map(|(stream, _)| stream),
        };
        let Ok(stream) = stream else {
            // Out of descriptors, or the client has already disconnected.
            tokio::time::sleep(Duration::from_millis(5)).await;
            continue;
        };
        let service = Arc::clone(service);
        tokio::spawn(async move {
            // A slow or disconnected client affects only itself.
            let _ = timeout(CONNECTION_TIMEOUT, service.answer(stream)).await;
            drop(permit);
        });
    }
    drop(listener);
    // Holding all permits means that every connection has finished or timed out.
    let every = u32::try_from(CONNECTIONS_MAX).map_err(io::Error::other)?;
    permits.acquire_many(every).await.map(drop).map_err(io::Error::other)
}

struct Service {
    settings: Settings,
    started: Instant,
    requests: AtomicU64,
    leaked: Mutex<Vec<Vec<u8>>>,
    durations: Durations,
    registry: Registry,
}

type Durations = Family<[(&'static str, &'static str); 1], Histogram>;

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

    async fn answer(&self, mut stream: TcpStream) -> io::Result<()> {
        let Some(head) = read_head(&mut stream).await? else { return Ok(()) };
        let (status, body) = self.response(&head).await;
        let response = format!(
            "HTTP/1.1 {status}\r\nContent-Type: text/plain\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{body}",
            body.len()
        );
        stream.write_all(response.as_bytes()).await?;
        stream.shutdown().await
    }

    async fn response(&self, head: &[u8]) -> (&'static str, String) {
        let line = head.split(|byte| *byte == b'\r').next().unwrap_or_default();
        let line = String::from_utf8_lossy(line);
        let mut words = line.split(' ');
        let (method, path) = (words.next().unwrap_or_default(), words.next().unwrap_or_default());
        match (method, path) {
            ("GET", "/") => self.work().await,
            ("GET", "/metrics") => {
                let mut text = String::new();
                // Writing to a string cannot fail.
                let _ = encode(&mut text, &self.registry);
                ("200 OK", text)
            }
            ("GET", "/health") if self.fails() => self.failure(),
            ("GET", "/health") => ("200 OK", "ok\n".to_owned()),
            ("GET", _) => ("404 Not Found", "not found\n".to_owned()),
            _ => ("405 Method Not Allowed", "only GET\n".to_owned()),
        }
    }

    async fn work(&self) -> (&'static str, String) {
        let (began, number) = (Instant::now(), self.requests.fetch_add(1, Ordering::Relaxed) + 1);
        if let Some(milliseconds) = self.settings.work_ms {
            tokio::time::sleep(Duration::from_millis(milliseconds)).await;
        }
        if let Some(bytes) = self.settings.leak_bytes {
            // Not zeros, which the kernel would not have to store.
            self.leaked.lock().unwrap_or_else(PoisonError::into_inner).push(vec![1; bytes]);
        }
        let fails =
            self.fails() || self.settings.fail_every.is_some_and(|every| number.is_multiple_of(every));
        let (status, body) =
            if fails { self.failure() } else { ("200 OK", format!("{}\n", self.settings.version)) };
        let labels = [("http_response_status_code", &status[..3])];
        self.durations.get_or_create(&labels).observe(began.elapsed().as_secs_f64());
        (status, body)
    }

    fn failure(&self) -> (&'static str, String) {
        ("500 Internal Server Error", format!("version {} has failed\n", self.settings.version))
    }

    fn fails(&self) -> bool {
        self.settings.fail_after_ms.is_some_and(|age| self.started.elapsed() >= Duration::from_millis(age))
    }
}

/// Reads up to the blank line; `None` if the client disconnects first or sends too much.
async fn read_head(stream: &mut TcpStream) -> io::Result<Option<Vec<u8>>> {
    let mut head = Vec::with_capacity(512);
    while !head.ends_with(b"\r\n\r\n") {
        if head.len() >= HEAD_MAX || stream.read_buf(&mut head).await? == 0 {
            return Ok(None);
        }
    }
    Ok(Some(head))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_or_invalid_settings_are_rejected() {
        let directory = tempfile::tempdir().expect("directory");
        assert!(run(directory.path()).unwrap_err().to_string().contains("service.toml"));
        for text in ["", "version = 1", "version = \"1\"\nfails = true"] {
            std::fs::write(directory.path().join(SETTINGS_FILE), text).expect("write");
            assert!(matches!(run(directory.path()), Err(DemoServiceError::Settings { .. })), "{text:?}");
        }
    }
}

//! Servers on loopback that keep what they are sent.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::body::Bytes;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, Uri};
use groundswell_http::server::{Handler, Limits, serve};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;

use crate::support::{block_on, spawn};

const LIMITS: Limits =
    Limits { connections: 256, buffer: 64 << 10, head_time: Duration::from_secs(60), unread_time: None };

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Behaviour {
    Takes,
    Fails,
    Hangs,
}

#[derive(Clone, Debug)]
pub(crate) struct Received {
    pub(crate) path: String,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
    pub(crate) met: Behaviour,
}

impl Received {
    pub(crate) fn json(&self) -> serde_json::Value {
        serde_json::from_slice(&self.body).expect("JSON")
    }
}

#[derive(Clone)]
pub(crate) struct HttpServer {
    pub(crate) address: SocketAddr,
    state: Arc<Mutex<(Behaviour, Vec<Received>)>>,
}

impl HttpServer {
    pub(crate) fn start() -> Self {
        let listener = block_on(TcpListener::bind("127.0.0.1:0")).expect("a port");
        let server = Self {
            address: listener.local_addr().expect("an address"),
            state: Arc::new(Mutex::new((Behaviour::Takes, Vec::new()))),
        };
        let router = axum::Router::new().fallback(Self::take).with_state(server.clone());
        spawn(serve(listener, LIMITS, Handler::of_router(router), Default::default()));
        server
    }

    async fn take(State(server): State<Self>, uri: Uri, headers: HeaderMap, body: Bytes) -> StatusCode {
        let met = server.state.lock().unwrap().0;
        server.state.lock().unwrap().1.push(Received { path: uri.path().to_owned(), headers, body, met });
        match met {
            Behaviour::Takes => StatusCode::ACCEPTED,
            Behaviour::Fails => StatusCode::INTERNAL_SERVER_ERROR,
            Behaviour::Hangs => std::future::pending().await,
        }
    }

    pub(crate) fn behave(&self, behaviour: Behaviour) {
        self.state.lock().unwrap().0 = behaviour;
    }

    pub(crate) fn received(&self, path: &str, met: Behaviour) -> Vec<Received> {
        self.state
            .lock()
            .unwrap()
            .1
            .iter()
            .filter(|one| one.path == path && one.met == met)
            .cloned()
            .collect()
    }
}

/// Returns its address, and the mails that it has taken.
pub(crate) fn smtp_server() -> (SocketAddr, Arc<Mutex<Vec<String>>>) {
    let listener = block_on(TcpListener::bind("127.0.0.1:0")).expect("a port");
    let address = listener.local_addr().expect("an address");
    let mails = Arc::<Mutex<Vec<String>>>::default();
    let kept = Arc::clone(&mails);
    spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let (from, mut to) = stream.split();
            let mut lines = BufReader::new(from).lines();
            let mut mail = None::<String>;
            let mut answer = "220 ready\r\n";
            while to.write_all(answer.as_bytes()).await.is_ok() {
                let Ok(Some(line)) = lines.next_line().await else { break };
                answer = match (&mut mail, line.as_str()) {
                    (None, "DATA") => {
                        mail = Some(String::new());
                        "354 go on\r\n"
                    }
                    (None, "RCPT TO:<gone@example.org>") => "550 no such user\r\n",
                    (None, line)
                        if line.starts_with("EHLO") && (line.contains('[') || !line.contains('.')) =>
                    {
                        "504 need a fully qualified name\r\n"
                    }
                    (None, _) => "250 ok\r\n",
                    (Some(_), ".") => {
                        kept.lock().unwrap().extend(mail.take());
                        "250 taken\r\n"
                    }
                    (Some(mail), line) => {
                        mail.extend([line, "\n"]);
                        ""
                    }
                };
            }
        }
    });
    (address, mails)
}

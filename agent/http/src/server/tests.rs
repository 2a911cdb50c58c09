//! The server's limits and its end, over loopback.

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use super::*;

const PATIENCE: Duration = Duration::from_secs(60);
const LIMITS: Limits =
    Limits { connections: 8, buffer: 8 << 10, head_time: Duration::from_secs(600), unread_time: None };
const GET: &str = "GET / HTTP/1.1\r\nHost: a\r\n\r\n";

struct TestServer {
    address: SocketAddr,
    /// One for each request, which is answered when that is cancelled.
    requests: mpsc::UnboundedReceiver<CancellationToken>,
    stop: CancellationToken,
    serving: JoinHandle<()>,
}

impl TestServer {
    async fn start(limits: Limits) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let stop = CancellationToken::new();
        let (arrived, requests) = mpsc::unbounded_channel();
        let handler = Handler::new(move |_| {
            let answer = CancellationToken::new();
            arrived.send(answer.clone()).unwrap();
            answer.cancelled_owned().map(|()| Response::new("done".into()))
        });
        Self {
            address,
            requests,
            serving: tokio::spawn(serve(listener, limits, handler, stop.clone())),
            stop,
        }
    }

    async fn send(&self, text: &str) -> TcpStream {
        let mut stream = TcpStream::connect(self.address).await.unwrap();
        stream.write_all(text.as_bytes()).await.unwrap();
        stream
    }

    async fn next_request(&mut self) -> CancellationToken {
        timeout(PATIENCE, self.requests.recv()).await.unwrap().unwrap()
    }
}

async fn until_closed(mut stream: TcpStream) -> String {
    let mut said = Vec::new();
    // A reset is an end too.
    let _ = timeout(PATIENCE, stream.read_to_end(&mut said)).await.expect("it is closed");
    String::from_utf8(said).unwrap()
}

#[tokio::test]
async fn a_slow_head_holds_its_place_only_for_a_while() {
    let head_time = Duration::from_millis(200);
    let mut server = TestServer::start(Limits { connections: 1, head_time, ..LIMITS }).await;
    let began = std::time::Instant::now();
    let _slow = server.send("GET / HT").await;
    let _waiting = server.send(GET).await;
    server.next_request().await;
    assert!(began.elapsed() >= head_time);
}

#[tokio::test]
async fn a_long_head_is_refused() {
    let server = TestServer::start(LIMITS).await;
    let long = format!("GET / HTTP/1.1\r\nCookie: {}", "x".repeat(4 * LIMITS.buffer));
    let said = until_closed(server.send(&long).await).await;
    assert!(said.is_empty() || said.starts_with("HTTP/1.1 431"), "{said}");
}

#[tokio::test]
async fn a_stop_closes_idle_connections_and_waits_for_answers_but_not_for_ever() {
    let mut server = TestServer::start(LIMITS).await;
    let idle = server.send("").await;
    let busy = server.send(GET).await;
    let answer = server.next_request().await;
    let stuck = server.send(GET).await;
    server.next_request().await;
    server.stop.cancel();
    assert_eq!(until_closed(idle).await, "");
    answer.cancel();
    assert!(until_closed(busy).await.ends_with("done"));
    assert_eq!(until_closed(stuck).await, "");
    server.serving.await.unwrap();
}

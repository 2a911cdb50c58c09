//! Server and client against each other over a real socket.

use std::io::Cursor;
use std::os::unix::fs::PermissionsExt;

use groundswell_api::client::{Client, ClientErrorKind};
use groundswell_api::command;
use groundswell_api::messages::{BLOB_MAX, DIGESTS_MAX, FACT_BODY_MAX, StreamLine, SubmitOutcome};
use groundswell_protocol::bounds::NOTE_MAX;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::{Fact, RolloutId, Statement};
use groundswell_protocol::node::event::{Event, Refusal};
use groundswell_protocol::trust::command::Instruction;
use groundswell_protocol::trust::policy::FleetId;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpStream, UnixStream};
use tokio::time::timeout;

use super::Backend;
use super::events::RING_MAX;
use super::server::{BindError, Server};
use super::testing::{TEST_TIMEOUT, TestServer, fleet, key};

/// Sends raw bytes and returns the whole answer.
async fn raw_request(server: &TestServer, request: &[u8]) -> String {
    exchange(UnixStream::connect(server.socket()).await.unwrap(), request).await
}

async fn exchange(mut stream: impl AsyncRead + AsyncWrite + Unpin, request: &[u8]) -> String {
    // A server that has refused already may have closed its end.
    let _ = stream.write_all(request).await;
    let mut answer = Vec::new();
    let _ = timeout(TEST_TIMEOUT, stream.read_to_end(&mut answer)).await.unwrap();
    String::from_utf8_lossy_owned(answer)
}

#[tokio::test]
async fn status_and_metrics_are_served() {
    let server = TestServer::new().await;
    assert_eq!(server.client.status().await.unwrap(), server.fake.status().await);
    assert_eq!(server.client.metrics().await.unwrap(), "# EOF\n");
    server.stop().await;
}

#[tokio::test]
async fn socket_is_owner_only_and_removed_on_shutdown() {
    let server = TestServer::new().await;
    let mode = std::fs::symlink_metadata(server.socket()).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
    assert_eq!(
        std::fs::read_dir(server.directory.path()).unwrap().count(),
        1,
        "nothing else is left beside it"
    );
    let client = server.client.clone();
    let socket = server.socket();
    server.stop().await;
    assert!(!socket.exists());
    let error = client.status().await.unwrap_err();
    assert_eq!(error.kind, ClientErrorKind::NotRunning);
}

#[tokio::test]
async fn second_agent_is_refused_and_the_first_keeps_serving() {
    let server = TestServer::new().await;
    let second = Server::bind(server.socket(), None).await;
    assert!(matches!(second, Err(BindError::InUse(_))));
    server.client.status().await.unwrap();
    server.stop().await;
}

#[tokio::test]
async fn a_stale_socket_is_replaced() {
    let directory = tempfile::tempdir().unwrap();
    let socket = directory.path().join("agent.sock");
    drop(std::os::unix::net::UnixListener::bind(&socket).unwrap());
    assert!(socket.exists(), "the file stays, as after a kill");
    let error = Client::new(&socket).status().await.unwrap_err();
    assert_eq!(error.kind, ClientErrorKind::NotRunning);
    let server = Server::bind(&socket, None).await.unwrap();
    drop(server);
    assert!(!socket.exists());
}

#[tokio::test]
async fn unusable_socket_path_is_rejected_and_left_untouched() {
    let directory = tempfile::tempdir().unwrap();
    let socket = directory.path().join("agent.sock");
    std::fs::write(&socket, "precious").unwrap();
    assert!(matches!(Server::bind(&socket, None).await, Err(BindError::NotASocket(_))));
    assert_eq!(std::fs::read_to_string(&socket).unwrap(), "precious");
    let long = directory.path().join("x".repeat(120));
    assert!(matches!(Server::bind(&long, None).await, Err(BindError::TooLong(_))));
    let nowhere = directory.path().join("missing/agent.sock");
    assert!(matches!(Server::bind(&nowhere, None).await, Err(BindError::Local { .. })));
}

#[tokio::test]
async fn a_successor_s_socket_is_not_removed() {
    let server = TestServer::new().await;
    let socket = server.socket();
    std::fs::remove_file(&socket).unwrap();
    let successor = Server::bind(&socket, None).await.unwrap();
    server.stop.cancel();
    timeout(TEST_TIMEOUT, server.serving).await.unwrap().unwrap();
    assert!(socket.exists());
    drop(successor);
}

fn next_number(line: Option<StreamLine>) -> u64 {
    match line {
        Some(StreamLine::Event(line)) => line.number,
        other => panic!("expected an event, got {other:?}"),
    }
}

#[tokio::test]
async fn events_come_from_the_ring_and_then_live_until_the_agent_stops() {
    let server = TestServer::new().await;
    for version in 1..=3 {
        server.fake.log.push(Event::Policy { version });
    }
    let mut events = server.client.events(1).await.unwrap();
    assert_eq!(next_number(events.next().await.unwrap()), 2);
    assert_eq!(next_number(events.next().await.unwrap()), 3);
    let vote = Event::Conflict { what: "two policies of version 3".into() };
    server.fake.log.push(vote.clone());
    match timeout(TEST_TIMEOUT, events.next()).await.unwrap().unwrap() {
        Some(StreamLine::Event(line)) => assert_eq!((line.number, line.event), (4, vote)),
        other => panic!("expected an event, got {other:?}"),
    }
    server.stop().await;
    assert_eq!(timeout(TEST_TIMEOUT, events.next()).await.unwrap().ok().flatten(), None);
}

#[tokio::test]
async fn lagging_reader_is_notified_and_does_not_block_the_writer() {
    let server = TestServer::new().await;
    server.fake.log.push(Event::Policy { version: 1 });
    let mut events = server.client.events(0).await.unwrap();
    assert_eq!(next_number(events.next().await.unwrap()), 1);
    // Far more than the ring and all buffers between here and there can hold.
    let total = RING_MAX as u64 * 40;
    for _ in 1..total {
        server.fake.log.push(Event::Conflict { what: "x".repeat(NOTE_MAX) });
        tokio::task::yield_now().await;
    }
    let mut last = 1;
    let mut missed_in_all = 0;
    while last < total {
        match timeout(TEST_TIMEOUT, events.next()).await.unwrap().unwrap().unwrap() {
            StreamLine::Missed { missed } => {
                missed_in_all += missed;
                last += missed;
            }
            StreamLine::Event(line) => {
                assert_eq!(line.number, last + 1, "every gap is announced");
                last = line.number;
            }
        }
    }
    assert!(missed_in_all > 0);
    server.stop().await;
}

#[tokio::test]
async fn submit_reports_accepted_known_or_refused() {
    let server = TestServer::new().await;
    let mut rollout = groundswell_release::sample::rollout("web", 1);
    rollout.next_flow_counter = 5;
    let sign = |fleet, instruction| {
        let statement = command::statement(rollout.rollout, instruction, "line one\nline two", 3);
        Fact::sign(fleet, statement, &[&key()]).signed
    };
    let fact = sign(fleet(), command::pause(&rollout));
    assert_eq!(server.client.submit(&fact).await.unwrap(), SubmitOutcome::Accepted);
    assert_eq!(server.client.submit(&fact).await.unwrap(), SubmitOutcome::Known);
    let statement = Fact::read(fleet(), fact.clone()).unwrap().statement;
    let Statement::Command(command) = statement else { panic!("not a command") };
    assert_eq!(command.instruction, Instruction::Flow { counter: 5, pause: true });
    assert_eq!((command.policy, command.note.as_str()), (3, "line one line two"));
    assert_eq!(server.client.trust().await.unwrap(), std::slice::from_ref(&fact));

    let fact = sign(FleetId(Digest::of(b"another fleet")), Instruction::Stop);
    let error = server.client.submit(&fact).await.unwrap_err();
    assert_eq!(error.kind, ClientErrorKind::Refused);
    assert_eq!(error.why, Refusal::OtherFleet.words());
    server.stop().await;
}

#[tokio::test]
async fn blob_is_stored_only_if_length_and_digest_match() {
    let server = TestServer::new().await;
    let content: Vec<u8> = (0..300_000_u32).flat_map(u32::to_le_bytes).take(700_000).collect();
    let digest = Digest::of(&content);
    let other = Digest::of(b"other");
    let bytes = content.len() as u64;
    let put = async |digest, bytes, content: &[u8]| {
        server.client.put_blob(digest, bytes, Cursor::new(content.to_vec())).await.map_err(|error| error.kind)
    };

    assert_eq!(put(other, bytes, &content).await, Err(ClientErrorKind::BadInput), "another digest");
    assert_eq!(put(digest, bytes, &content[1..]).await, Err(ClientErrorKind::BadInput), "too short");
    assert_eq!(put(digest, bytes - 1, &content).await, Err(ClientErrorKind::BadInput), "too long");
    assert_eq!(server.client.missing(&[digest, other]).await.unwrap(), [digest, other], "nothing was kept");

    assert_eq!(put(digest, bytes, &content).await, Ok(()));
    assert_eq!(server.client.missing(&[digest, other]).await.unwrap(), [other]);
    assert_eq!(put(Digest::of(b""), 0, b"").await, Ok(()), "an empty blob");
    server.stop().await;
}

#[tokio::test]
async fn full_disk_is_reported_to_a_client_that_is_still_uploading() {
    let server = TestServer::new().await;
    let content = vec![1; 8_000_000];
    let outcome = server.client.put_blob(Digest::of(&content), 8_000_000, Cursor::new(content)).await;
    let error = outcome.unwrap_err();
    assert_eq!(error.kind, ClientErrorKind::Disk);
    assert!(error.todo.contains("make room"), "{error:?}");
    server.stop().await;
}

#[tokio::test]
async fn interrupted_upload_stores_nothing() {
    let server = TestServer::new().await;
    let digest = Digest::of(b"hello");
    let mut stream = UnixStream::connect(server.socket()).await.unwrap();
    let head = format!("PUT /v1/blobs/{digest} HTTP/1.1\r\nHost: a\r\nContent-Length: 5\r\n\r\nhel");
    stream.write_all(head.as_bytes()).await.unwrap();
    drop(stream);
    assert_eq!(server.client.missing(&[digest]).await.unwrap(), [digest]);
    server.stop().await;
}

#[tokio::test]
async fn invalid_requests_get_a_status_and_a_remedy() {
    let server = TestServer::new().await;
    let digest = Digest::of(b"x");
    let blob = format!("PUT /v1/blobs/{digest}");
    let cases = [
        ("GET /v1/nothing", String::new(), 404),
        ("GET /v2/status", String::new(), 404),
        ("DELETE /v1/status", String::new(), 405),
        ("GET /v1/events?after=x", String::new(), 400),
        ("POST /v1/facts", "Content-Length: 3\r\n\r\nabc".into(), 400),
        ("POST /v1/facts", format!("Content-Length: {}\r\n\r\n", FACT_BODY_MAX + 1), 413),
        ("POST /v1/blobs/missing", "Content-Length: 2\r\n\r\n{}".into(), 400),
        ("POST /v1/compressed-blobs", "Content-Length: 2\r\n\r\n{}".into(), 400),
        ("PUT /v1/blobs/abc", "Content-Length: 0\r\n\r\n".into(), 400),
        (&blob, format!("Content-Length: {}\r\n\r\n", BLOB_MAX + 1), 413),
        (&blob, "Transfer-Encoding: chunked\r\n\r\n1\r\nx\r\n0\r\n\r\n".into(), 411),
    ];
    for (ask, rest, code) in cases {
        let rest = if rest.is_empty() { "\r\n" } else { &rest };
        let request = format!("{ask} HTTP/1.1\r\nHost: a\r\nConnection: close\r\n{rest}");
        let answer = raw_request(&server, request.as_bytes()).await;
        assert!(answer.starts_with(&format!("HTTP/1.1 {code} ")), "{request}\n{answer}");
        assert!(answer.contains("\"todo\":"), "{request}\n{answer}");
    }
    server.stop().await;
}

#[tokio::test]
async fn server_survives_malformed_http() {
    let server = TestServer::new().await;
    let long_head = [b"GET /".as_slice(), &[b'a'; 200_000], b" HTTP/1.1\r\n\r\n"].concat();
    for request in [&b"\0\x01\x02garbage\r\n\r\n"[..], &long_head, b"GET / HTTP/9.9\r\n\r\n"] {
        let answer = raw_request(&server, request).await;
        assert!(answer.is_empty() || answer.starts_with("HTTP/1.1 4"), "{answer}");
    }
    server.client.status().await.unwrap();
    server.stop().await;
}

#[tokio::test]
async fn tcp_listener_serves_only_metrics() {
    let server = TestServer::new().await;
    let ask = async |path: &str| {
        let stream = TcpStream::connect(server.metrics).await.unwrap();
        exchange(stream, format!("GET {path} HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n").as_bytes())
            .await
    };
    let metrics = ask("/metrics").await;
    assert!(
        metrics.starts_with("HTTP/1.1 200 ") && metrics.contains("text/plain; version=0.0.4"),
        "{metrics}"
    );
    for path in ["/v1/status", "/v1/events", "/v1/trust", "/"] {
        let answer = ask(path).await;
        assert!(answer.starts_with("HTTP/1.1 404 "), "{answer}");
    }
    let taken = Server::bind(server.directory.path().join("other.sock"), Some(server.metrics)).await;
    assert!(matches!(taken, Err(BindError::Metrics(..))));
    assert!(!server.directory.path().join("other.sock").exists());
    server.stop().await;
}

#[tokio::test]
async fn large_budget_is_split_and_out_of_range_budget_is_rejected() {
    let server = TestServer::new().await;
    let release = RolloutId(Digest::of(b"a release"));
    let digests: Vec<Digest> =
        (0..DIGESTS_MAX as u64 + 3).map(|n| Digest::of(&u64::to_le_bytes(n))).collect();
    server.client.set_egress(release, 1_050, &digests).await.unwrap();
    let parts: Vec<usize> =
        server.fake.budgets.lock().unwrap().iter().map(|budget| budget.digests.len()).collect();
    assert_eq!(parts, [DIGESTS_MAX, 3]);
    let refused = server.client.set_egress(release, 500, &digests[..1]).await.unwrap_err();
    assert_eq!(refused.kind, ClientErrorKind::BadInput);
    assert!(refused.why.starts_with("a budget of 500 thousandths"), "{}", refused.why);
    server.stop().await;
}

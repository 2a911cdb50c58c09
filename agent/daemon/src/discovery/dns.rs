//! Answers DNS over UDP and TCP. As the machine's first name server, it passes other names on to the next.

use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use groundswell_config::Dns;
use hickory_proto::op::{Edns, Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::Record;
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::directory::Directory;
use super::names::{self, Answer, Meaning};

/// Beyond these, queries are dropped and connections closed.
const QUERIES_MAX: usize = 256;
const CONNECTIONS_MAX: usize = 32;
const DATAGRAM_MAX: u16 = 8_192;
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long another name server may take before the next is asked too.
const UPSTREAM_PATIENCE: Duration = Duration::from_millis(700);
/// How long all of them together may take.
const UPSTREAM_TIMEOUT: Duration = Duration::from_secs(4);

pub(super) struct Sockets(UdpSocket, TcpListener);

pub(super) async fn bind(address: SocketAddr) -> io::Result<Sockets> {
    Ok(Sockets(UdpSocket::bind(address).await?, TcpListener::bind(address).await?))
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Transport {
    Udp,
    Tcp,
}

pub(super) struct Server {
    directory: Directory,
    /// Where other names go. Without any they are refused.
    upstream: watch::Receiver<Vec<SocketAddr>>,
    /// Counts answers, to rotate the instances in them.
    turn: AtomicUsize,
    /// The queries that are being passed on, while their tasks live.
    passing: Mutex<Vec<Weak<Query>>>,
}

impl Server {
    pub(super) fn new(directory: Directory, upstream: watch::Receiver<Vec<SocketAddr>>) -> Arc<Self> {
        Arc::new(Self { directory, upstream, turn: AtomicUsize::new(0), passing: Mutex::default() })
    }

    pub(super) async fn serve(self: Arc<Self>, Sockets(udp, tcp): Sockets) {
        let udp = Arc::new(udp);
        let mut buffer = vec![0; DATAGRAM_MAX.into()];
        let mut queries = JoinSet::new();
        let mut connections = JoinSet::new();
        loop {
            tokio::select! {
                Some(_) = queries.join_next() => {}
                Some(_) = connections.join_next() => {}
                received = udp.recv_from(&mut buffer) => {
                    let Ok((length, from)) = received else { continue };
                    if queries.len() < QUERIES_MAX {
                        let query = buffer[..length].to_vec();
                        queries.spawn(Arc::clone(&self).serve_datagram(Arc::clone(&udp), query, from));
                    }
                }
                accepted = tcp.accept() => match accepted {
                    Ok((stream, _)) if connections.len() < CONNECTIONS_MAX => {
                        connections.spawn(Arc::clone(&self).serve_connection(stream));
                    }
                    Ok(_) => {}
                    // Probably out of descriptors.
                    Err(_) => sleep(Duration::from_millis(50)).await,
                },
            }
        }
    }

    async fn serve_datagram(self: Arc<Self>, socket: Arc<UdpSocket>, query: Vec<u8>, from: SocketAddr) {
        if let Some(answer) = self.answer(&query, Transport::Udp, from).await {
            let _ = socket.send_to(&answer, from).await;
        }
    }

    async fn serve_connection(self: Arc<Self>, mut stream: TcpStream) -> io::Result<()> {
        loop {
            let query = timeout(IDLE_TIMEOUT, read_framed(&mut stream)).await??;
            let Some(answer) = self.answer(&query, Transport::Tcp, stream.peer_addr()?).await else {
                return Ok(());
            };
            timeout(IDLE_TIMEOUT, write_framed(&mut stream, &answer)).await??;
        }
    }

    /// Returns the response to a message, or `None` if that is no query.
    async fn answer(&self, bytes: &[u8], transport: Transport, from: SocketAddr) -> Option<Vec<u8>> {
        let request = Message::from_vec(bytes).ok()?;
        if request.metadata.message_type != MessageType::Query {
            return None;
        }
        let mut response = empty_response(&request);
        let ([query], OpCode::Query) = (&request.queries[..], request.metadata.op_code) else {
            response.metadata.response_code = ResponseCode::NotImp;
            return response.to_vec().ok();
        };

        let meaning = names::meaning(query.name());
        if meaning == Meaning::Foreign {
            let query = Arc::new(query.clone());
            let upstream = self.begin_passing_on(&query, from);
            if let Some(answer) = pass_on(&upstream, bytes, transport).await {
                return Some(answer);
            }
            response.metadata.response_code =
                if upstream.is_empty() { ResponseCode::Refused } else { ResponseCode::ServFail };
            return response.to_vec().ok();
        }

        let records = self.records(query, meaning).await;
        response.metadata.authoritative = true;
        if records.is_none() && !names::may_have_children(query.name()) {
            response.metadata.response_code = ResponseCode::NXDomain;
        }
        let room =
            if transport == Transport::Tcp { u16::MAX } else { request.max_payload().min(DATAGRAM_MAX) };
        fill(&response, &records.unwrap_or_default(), room.into())
    }

    /// Notes that the query is being passed on, and returns the servers to ask.
    ///
    /// A resolver on this machine may have read the agent's address in `resolv.conf`, and send a query back. That is
    /// refused, so it asks its next server, as does any other program here.
    fn begin_passing_on(&self, query: &Arc<Query>, from: SocketAddr) -> Vec<SocketAddr> {
        let upstream = self.upstream.borrow().clone();
        let mut passing = self.passing.lock();
        passing.retain(|other| other.strong_count() > 0);
        let is_back = (from.ip() == Dns::SYSTEM_IP || from.ip().is_loopback())
            && upstream.iter().any(|server| server.ip().is_loopback())
            && passing.iter().filter_map(Weak::upgrade).any(|other| other == *query);
        passing.push(Arc::downgrade(query));
        if is_back { Vec::new() } else { upstream }
    }

    /// Returns the records for a name of ours, or `None` if there is no such name.
    async fn records(&self, query: &Query, meaning: Meaning) -> Option<Vec<Answer>> {
        let name = query.name();
        let kind = query.query_type();
        let if_asked_for = |record: Record| {
            if record.record_type() == kind { vec![Answer { record, additional: None }] } else { Vec::new() }
        };
        match meaning {
            Meaning::Component { component, ring, port } => {
                let found = self.directory.resolve(&component, ring.as_deref()).await?;
                if port.as_ref().is_some_and(|port| found.lack_port(port)) {
                    return None;
                }
                // Clients ask for A and AAAA in pairs, which a plain count would keep in step.
                let turn = self.turn.fetch_add(1, Ordering::Relaxed).wrapping_mul(0x9e37_79b9) >> 13;
                Some(names::records(name, kind, found.instances, port.as_deref(), turn))
            }
            Meaning::Address(ip) => Some(if_asked_for(names::address_record(name, ip))),
            Meaning::Domain => names::authority().map(if_asked_for),
            Meaning::Nothing | Meaning::Foreign => None,
        }
    }
}

fn empty_response(request: &Message) -> Message {
    let mut response = Message::response(request.metadata.id, request.metadata.op_code);
    response.metadata.recursion_desired = request.metadata.recursion_desired;
    // Without it, some resolvers take an answer without records for a referral.
    response.metadata.recursion_available = true;
    response.add_queries(request.queries.iter().cloned());
    if request.edns.is_some() {
        let mut edns = Edns::new();
        edns.set_max_payload(DATAGRAM_MAX);
        response.set_edns(edns);
    }
    response
}

/// Encodes as many answers as fit in `room`, with a mark if that is not all: clients that need them ask again over TCP.
fn fill(empty: &Message, answers: &[Answer], room: usize) -> Option<Vec<u8>> {
    for count in (0..=answers.len()).rev() {
        let mut response = empty.clone();
        response.metadata.truncation = count < answers.len();
        response.add_answers(answers[..count].iter().map(|answer| answer.record.clone()));
        response.add_additionals(answers[..count].iter().filter_map(|answer| answer.additional.clone()));
        if answers.is_empty() {
            response.add_authorities(names::authority());
        }
        if let Ok(bytes) = response.to_vec()
            && bytes.len() <= room
        {
            return Some(bytes);
        }
    }
    None
}

/// Asks one name server after the other, and returns the first answer of any.
async fn pass_on(upstream: &[SocketAddr], query: &[u8], transport: Transport) -> Option<Vec<u8>> {
    let mut replies = FuturesUnordered::new();
    for (turn, &server) in (0_u32..).zip(upstream) {
        replies.push(async move {
            sleep(UPSTREAM_PATIENCE * turn).await;
            ask_server(server, query, transport).await
        });
    }

    let deadline = Instant::now() + UPSTREAM_TIMEOUT;
    while let Ok(Some(reply)) = timeout_at(deadline, replies.next()).await {
        if let Ok(answer) = reply {
            return Some(answer);
        }
    }
    None
}

async fn ask_server(server: SocketAddr, query: &[u8], transport: Transport) -> io::Result<Vec<u8>> {
    if transport == Transport::Tcp {
        let mut stream = TcpStream::connect(server).await?;
        write_framed(&mut stream, query).await?;
        return read_framed(&mut stream).await;
    }
    // Each query gets a port of its own, as the client would have had.
    let socket = UdpSocket::bind(if server.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" }).await?;
    socket.connect(server).await?;
    socket.send(query).await?;
    let mut answer = Vec::with_capacity(DATAGRAM_MAX.into());
    socket.recv_buf(&mut answer).await?;
    Ok(answer)
}

async fn read_framed(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut message = vec![0; stream.read_u16().await?.into()];
    stream.read_exact(&mut message).await?;
    Ok(message)
}

async fn write_framed(stream: &mut TcpStream, message: &[u8]) -> io::Result<()> {
    let length = u16::try_from(message.len()).map_err(io::Error::other)?;
    stream.write_all(&[&length.to_be_bytes(), message].concat()).await
}

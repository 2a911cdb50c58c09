//! Answers DNS over UDP and TCP. As the machine's first name server, it passes other names on to the next.

use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use groundswell_config::Dns;
use hickory_proto::op::{Edns, Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::Record;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::directory::{Directory, Fleet};
use super::names::{self, Meaning};

/// Beyond these, queries are dropped and connections closed.
const QUERIES_MAX: usize = 256;
const CONNECTIONS_MAX: usize = 32;
const DATAGRAM_MAX: u16 = 8_192;
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// For other name servers: before the next is asked too, and for all.
const UPSTREAM_PATIENCE: Duration = Duration::from_millis(700);
const UPSTREAM_TIMEOUT: Duration = Duration::from_secs(4);

pub(crate) struct Sockets(UdpSocket, TcpListener);

pub(crate) async fn bind(address: SocketAddr) -> io::Result<Sockets> {
    Ok(Sockets(UdpSocket::bind(address).await?, TcpListener::bind(address).await?))
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Transport {
    Udp,
    Tcp,
}

pub(crate) struct Server<F> {
    fleet: F,
    directory: Directory,
    /// Where other names go. Without any they are refused.
    upstream: watch::Receiver<Vec<SocketAddr>>,
    turn: AtomicUsize,
    /// The queries that are being passed on, while their tasks live.
    passing: Mutex<Vec<Weak<Query>>>,
}

impl<F: Fleet> Server<F> {
    pub(crate) fn new(
        fleet: F,
        directory: Directory,
        upstream: watch::Receiver<Vec<SocketAddr>>,
    ) -> Arc<Self> {
        Arc::new(Self { fleet, directory, upstream, turn: AtomicUsize::new(0), passing: Mutex::default() })
    }

    pub(crate) async fn serve(self: Arc<Self>, Sockets(udp, tcp): Sockets) {
        let udp = Arc::new(udp);
        let mut buffer = vec![0; DATAGRAM_MAX.into()];
        let mut queries = JoinSet::new();
        let mut connections = JoinSet::new();
        loop {
            tokio::select! {
                Some(_) = queries.join_next() => {}
                Some(_) = connections.join_next() => {}
                received = udp.recv_from(&mut buffer) => {
                    let Some((length, from)) = received.ok().filter(|_| queries.len() < QUERIES_MAX) else { continue };
                    let server = Arc::clone(&self);
                    let udp = Arc::clone(&udp);
                    let query = buffer[..length].to_vec();
                    queries.spawn(async move { udp.send_to(&server.answer(&query, Transport::Udp, from).await?, from).await.ok() });
                }
                accepted = tcp.accept() => match accepted {
                    Ok((stream, _)) if connections.len() < CONNECTIONS_MAX => {
                        connections.spawn(Arc::clone(&self).converse(stream));
                    }
                    Ok(_) => {}
                    // Probably out of descriptors.
                    Err(_) => sleep(Duration::from_millis(50)).await,
                },
            }
        }
    }

    async fn converse(self: Arc<Self>, mut stream: TcpStream) -> io::Result<()> {
        loop {
            let query = timeout(IDLE_TIMEOUT, read_framed(&mut stream)).await??;
            let Some(answer) = self.answer(&query, Transport::Tcp, stream.peer_addr()?).await else {
                return Ok(());
            };
            timeout(IDLE_TIMEOUT, write_framed(&mut stream, &answer)).await??;
        }
    }

    /// `None` for what is no query.
    async fn answer(&self, bytes: &[u8], transport: Transport, from: SocketAddr) -> Option<Vec<u8>> {
        let request =
            Message::from_vec(bytes).ok().filter(|one| one.metadata.message_type == MessageType::Query)?;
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
        let ([query], OpCode::Query) = (&request.queries[..], request.metadata.op_code) else {
            response.metadata.response_code = ResponseCode::NotImp;
            return response.to_vec().ok();
        };
        let meaning = names::meaning(query.name());
        if meaning == Meaning::Foreign {
            let query = Arc::new(query.clone());
            let upstream = self.upstream_for(&query, from);
            let code = if upstream.is_empty() { ResponseCode::Refused } else { ResponseCode::ServFail };
            response.metadata.response_code = code;
            return pass_on(&upstream, bytes, transport).await.or_else(|| response.to_vec().ok());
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

    /// A resolver on this machine may have read the agent's address in `resolv.conf`, and send a query back. That is
    /// refused, so it asks its next server, as does any other program here.
    fn upstream_for(&self, query: &Arc<Query>, from: SocketAddr) -> Vec<SocketAddr> {
        let upstream = self.upstream.borrow().clone();
        let mut passing = self.passing.lock().unwrap_or_else(PoisonError::into_inner);
        passing.retain(|other| other.strong_count() > 0);
        let is_back = (from.ip() == Dns::SYSTEM_IP || from.ip().is_loopback())
            && upstream.iter().any(|server| server.ip().is_loopback())
            && passing.iter().filter_map(Weak::upgrade).any(|other| other == *query);
        passing.push(Arc::downgrade(query));
        if is_back { Vec::new() } else { upstream }
    }

    /// `None` if there is no such name.
    async fn records(&self, query: &Query, meaning: Meaning) -> Option<Vec<(Record, Option<Record>)>> {
        let name = query.name();
        let kind = query.query_type();
        let only = |record: Record| Vec::from_iter((record.record_type() == kind).then_some((record, None)));
        match meaning {
            Meaning::Component { component, ring, port } => {
                let found = self.directory.look_up(&self.fleet, &component, ring.as_deref()).await?;
                if port.as_ref().is_some_and(|port| found.lack_port(port)) {
                    return None;
                }
                // Clients ask for A and AAAA in pairs, which a plain count would keep in step.
                let turn = self.turn.fetch_add(1, Ordering::Relaxed).wrapping_mul(0x9e37_79b9) >> 13;
                Some(names::records((name, kind), found.instances, port.as_deref(), turn))
            }
            Meaning::Address(ip) => Some(only(names::address_record(name, ip))),
            Meaning::Domain => names::authority().map(only),
            Meaning::Nothing | Meaning::Foreign => None,
        }
    }
}

/// As many records as fit in `room`, and a mark if that is not all: clients that need them ask again over TCP.
fn fill(empty: &Message, records: &[(Record, Option<Record>)], room: usize) -> Option<Vec<u8>> {
    let with = |count: usize| {
        let mut response = empty.clone();
        response.metadata.truncation = count < records.len();
        response.add_answers(records[..count].iter().map(|(record, _)| record.clone()));
        response.add_additionals(records[..count].iter().filter_map(|(_, address)| address.clone()));
        response.add_authorities(names::authority().filter(|_| records.is_empty()));
        response.to_vec().ok().filter(|bytes| bytes.len() <= room)
    };
    (0..=records.len()).rev().find_map(with)
}

async fn pass_on(upstream: &[SocketAddr], query: &[u8], transport: Transport) -> Option<Vec<u8>> {
    let ask = |(turn, server): (u32, SocketAddr)| async move {
        sleep(UPSTREAM_PATIENCE * turn).await;
        if transport == Transport::Tcp {
            let mut stream = TcpStream::connect(server).await?;
            write_framed(&mut stream, query).await?;
            return read_framed(&mut stream).await;
        }
        // A port of its own for each query, as the client would have had.
        let socket = UdpSocket::bind(if server.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" }).await?;
        socket.connect(server).await?;
        socket.send(query).await?;
        let mut answer = Vec::with_capacity(DATAGRAM_MAX.into());
        socket.recv_buf(&mut answer).await.map(|_| answer)
    };
    let mut answers: FuturesUnordered<_> = (0..).zip(upstream.iter().copied()).map(ask).collect();
    let first = async {
        loop {
            if let Ok(answer) = answers.next().await? {
                return Some(answer);
            }
        }
    };
    timeout(UPSTREAM_TIMEOUT, first).await.ok()?
}

async fn read_framed(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut message = vec![0; stream.read_u16().await?.into()];
    stream.read_exact(&mut message).await.map(|_| message)
}

async fn write_framed(stream: &mut TcpStream, message: &[u8]) -> io::Result<()> {
    let length = u16::try_from(message.len()).map_err(io::Error::other)?;
    stream.write_all(&[&length.to_be_bytes(), message].concat()).await
}

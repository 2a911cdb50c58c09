//! A benchmark node process (`swell-bench node`). Its argument gives its role, and lines on stdin tell it when to act.
//!
//! It prints `ready`, starts on the first input line, and prints `stored` with a timestamp when done. On the second
//! line it prints `moved` with its byte counts.
//!
//! `Swarm` uses the agent's transfer engine and link, including connection setup. `Stream` (one link stream per
//! receiver) and `Star` (plain TCP) are baselines: only the publisher sends, and nothing is hashed.

use std::collections::BTreeSet;
use std::io::{self, BufRead};
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::Context as _;
use groundswell_config::addresses::parse_address;
use groundswell_network::courtesy::{BackgroundLimit, Uplink};
use groundswell_network::link::{IncomingPieces, Link, LinkSettings};
use groundswell_network::streams::{LinkStreams, opened_by_peers, start_background_limit};
use groundswell_network::transfer::{Transfer, TransferEvent, TransferLimits, Want};
use groundswell_protocol::digest::Digest;
use groundswell_protocol::identity::{KeyPair, NodeId};
use groundswell_storage::store::blobs::{BlobStore, StoreLimits};
use groundswell_units::clock::unix_time;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use super::network::address_of;
use super::{foreground, tracker};

const PORT: u16 = 7400;
const READ_BYTES: usize = 256 << 10;

/// The process's argument, passed as JSON.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct NodeTask {
    pub(super) role: Role,
    /// 0 is the publisher.
    pub(super) number: usize,
    /// How many nodes there are, with the publisher.
    pub(super) nodes: usize,
    pub(super) blob: Digest,
    pub(super) bytes: u64,
    /// The node's blob store.
    pub(super) directory: PathBuf,
    /// The publisher's file.
    pub(super) file: PathBuf,
    /// Use TCP, noise and yamux instead of QUIC.
    pub(super) tcp: bool,
    /// Connect to peers before timing starts.
    pub(super) warm: bool,
    /// Enable the background limit.
    pub(super) yields: bool,
    /// Number of requests, for `Role::Asks`.
    pub(super) requests: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Role {
    Swarm,
    Stream,
    Star,
    Tracker,
    /// Foreground traffic server.
    Answers,
    /// Foreground traffic client.
    Asks,
}

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// Runs the node described by the JSON in `task`.
pub(crate) async fn run(task: &str) -> Result<(), BoxError> {
    let task: NodeTask = serde_json::from_str(task)?;
    match task.role {
        Role::Tracker => tracker::serve(super::network::SWITCH_ADDRESS).map_err(BoxError::from),
        Role::Answers => foreground::run_server().await.map_err(BoxError::from),
        Role::Asks => foreground::run_client(task.requests).await.map_err(BoxError::from),
        Role::Swarm => swarm(&task).await,
        Role::Stream => stream(&task).await,
        Role::Star => star(&task).await,
    }
}

/// Serves the blob, or fetches it, as an agent would.
async fn swarm(task: &NodeTask) -> Result<(), BoxError> {
    let store = BlobStore::open(&task.directory, StoreLimits { total_bytes: u64::MAX })?;
    if task.number == 0 {
        store.import(std::fs::File::open(&task.file)?, task.blob, task.bytes)?;
    }
    let (link, incoming) = start_link(task).await?;
    let me = link.own_node();
    let streams = LinkStreams(link.clone());
    let limits = TransferLimits::default();
    let (transfer, mut events) =
        Transfer::start(me, store, Vec::new(), streams, opened_by_peers(incoming), limits);
    let _background_limit = task.yields.then(|| background_limit(&link, &transfer));
    if task.warm {
        connect_to_peers(task, &link).await;
    }
    println!("ready");
    wait_for_line().await?;
    if !task.warm {
        add_peer_addresses(task, &link);
    }
    if task.number > 0 {
        transfer.fetch(Want { blob: task.blob, bytes: task.bytes }, vec![node_of(0)])?;
        loop {
            match events.recv().await.context("the transfer ended")? {
                TransferEvent::Stored { .. } => break,
                TransferEvent::Failed { why, .. } => return Err(why.into()),
                TransferEvent::Corrupt { peer, .. } => println!("corrupt {}", peer.short()),
                TransferEvent::Denied { .. } => {}
            }
        }
        report_stored();
    }
    wait_for_line().await?;
    let moved = transfer.counters();
    println!("moved {} {}", moved.uploaded_bytes, moved.downloaded_bytes);
    Ok(())
}

/// Starts the background limit in the same way as an agent.
fn background_limit(link: &Link, transfer: &Transfer) -> BackgroundLimit {
    start_background_limit(Uplink::new(Some("eth0".to_owned())), link, transfer)
}

/// One link stream per receiver, to measure the transport alone.
async fn stream(task: &NodeTask) -> Result<(), BoxError> {
    let (link, mut incoming) = start_link(task).await?;
    if task.warm {
        connect_to_peers(task, &link).await;
    }
    println!("ready");
    wait_for_line().await?;
    if !task.warm {
        add_peer_addresses(task, &link);
    }
    if task.number == 0 {
        let content: Arc<[u8]> = std::fs::read(&task.file)?.into();
        for _ in 1..task.nodes {
            let (_, mut to) = incoming.recv().await.context("the link ended")?;
            let content = content.clone();
            tokio::spawn(async move {
                to.write_all(&content).await?;
                to.flush().await
            });
        }
    } else {
        let mut from = link.open_pieces(node_of(0)).await?;
        drain(&mut from, task).await?;
    }
    wait_for_line().await?;
    Ok(())
}

/// Plain TCP from the publisher to each receiver.
async fn star(task: &NodeTask) -> Result<(), BoxError> {
    if task.number == 0 {
        let listener = TcpListener::bind((address_of(0), PORT)).await?;
        let content: Arc<[u8]> = std::fs::read(&task.file)?.into();
        println!("ready");
        for _ in 1..task.nodes {
            let (mut to, _) = listener.accept().await?;
            let content = content.clone();
            tokio::spawn(async move { to.write_all(&content).await });
        }
        wait_for_line().await?;
    } else {
        println!("ready");
        wait_for_line().await?;
        let mut from = TcpStream::connect((address_of(0), PORT)).await?;
        drain(&mut from, task).await?;
    }
    wait_for_line().await?;
    Ok(())
}

/// Reads and discards the blob. A real receiver would also have to read all of it.
async fn drain(from: &mut (impl AsyncReadExt + Unpin), task: &NodeTask) -> Result<(), BoxError> {
    let mut buffer = vec![0; READ_BYTES];
    let mut left = task.bytes;
    while left > 0 {
        let read = from.read(&mut buffer).await? as u64;
        if read == 0 || read > left {
            return Err("the stream ended early".into());
        }
        left -= read;
    }
    report_stored();
    Ok(())
}

fn report_stored() {
    println!("stored {}", unix_time().as_nanos());
}

/// Waits for the parent's signal to go on. Fails at the end of stdin, which means that the parent has exited.
async fn wait_for_line() -> Result<(), BoxError> {
    let read = tokio::task::spawn_blocking(|| io::stdin().lock().read_line(&mut String::new())).await??;
    if read == 0 { Err("standard input was closed".into()) } else { Ok(()) }
}

/// Benchmark keys derive from the node number and are not secret.
fn seed_of(number: usize) -> [u8; 32] {
    Digest::of(format!("swell bench node {number}").as_bytes()).0
}

fn node_of(number: usize) -> NodeId {
    KeyPair::from_seed(&seed_of(number)).public()
}

fn listen_address(ip: Ipv4Addr, tcp: bool) -> String {
    if tcp { format!("/ip4/{ip}/tcp/{PORT}") } else { format!("/ip4/{ip}/udp/{PORT}/quic-v1") }
}

async fn start_link(task: &NodeTask) -> Result<(Link, IncomingPieces), BoxError> {
    let mut settings = LinkSettings::new(seed_of(task.number), "bench");
    settings.listen = vec![parse_address(&listen_address(address_of(task.number), task.tcp))?];
    settings.memory_bytes_max = usize::MAX;
    let (link, mut events, incoming) = Link::start(settings).await?;
    link.admit((0..task.nodes).map(node_of).collect::<BTreeSet<NodeId>>());
    tokio::spawn(async move { while events.recv().await.is_some() {} });
    Ok((link, incoming))
}

fn add_peer_addresses(task: &NodeTask, link: &Link) {
    for number in (0..task.nodes).filter(|number| *number != task.number) {
        link.learn_addresses(node_of(number), &[listen_address(address_of(number), task.tcp)]);
    }
}

/// Adds all peers and waits for as many connections as an agent maintains.
async fn connect_to_peers(task: &NodeTask, link: &Link) {
    add_peer_addresses(task, link);
    let expected = (task.nodes - 1).min(groundswell_network::link::CONNECTIONS_TARGET);
    // The overlay keeps fewer links, and opens the others on demand.
    let needed = || if link.has_overlay() { expected.min(4) } else { expected };
    while link.connected().len() < needed() {
        tokio::time::sleep(std::time::Duration::from_millis(20)).await;
    }
}

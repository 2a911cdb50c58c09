//! Foreground traffic for the background limit benchmark: a TCP server on the publisher and a client that times it.
//!
//! Latency counts from a request's scheduled time, so a late response also delays those queued behind it.

use std::io;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::Instant;

use super::network::address_of;

const PORT: u16 = 7500;
pub(super) const RESPONSE_BYTES: usize = 64 << 10;
pub(super) const REQUEST_INTERVAL: Duration = Duration::from_millis(100);

/// Serves on node 0 until killed. Prints `ready` once listening.
pub(super) async fn run_server() -> io::Result<()> {
    let listener = TcpListener::bind((address_of(0), PORT)).await?;
    println!("ready");
    loop {
        let (mut stream, _) = listener.accept().await?;
        stream.set_nodelay(true)?;
        tokio::spawn(async move {
            let content = vec![7; RESPONSE_BYTES];
            let mut request = [0; 1];
            while stream.read_exact(&mut request).await.is_ok() && stream.write_all(&content).await.is_ok() {}
        });
    }
}

/// Sends requests to node 0, then prints `took` and each latency in microseconds. A request unanswered at the end of
/// the schedule counts as having taken until then.
pub(super) async fn run_client(requests: u32) -> io::Result<()> {
    let mut stream = TcpStream::connect((address_of(0), PORT)).await?;
    stream.set_nodelay(true)?;
    let mut content = vec![0; RESPONSE_BYTES];
    let mut took = Vec::new();
    let mut due = Instant::now();
    let end = due + REQUEST_INTERVAL * requests;
    for _ in 0..requests {
        let answered = async {
            tokio::time::sleep_until(due).await;
            stream.write_all(&[1]).await?;
            stream.read_exact(&mut content).await
        };
        // Stop waiting for responses once the schedule has ended.
        if let Ok(answered) = tokio::time::timeout_at(end, answered).await {
            answered?;
        }
        took.push(due.elapsed().as_micros().to_string());
        due += REQUEST_INTERVAL;
    }
    println!("took {}", took.join(" "));
    Ok(())
}

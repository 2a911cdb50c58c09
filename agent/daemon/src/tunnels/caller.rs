//! The calling end: sends the request until it has arrived, and fetches the answers for their reader.

use std::io;
use std::pin::pin;
use std::time::Duration;

use groundswell_api::calls::{Answers, Call, message};
use groundswell_protocol::identity::NodeId;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};
use tokio::time::{Instant, sleep_until, timeout};

use super::datagram::{Datagram, Kind, PART_MAX};
use super::patience::Patience;
use super::{LOST_AFTER, Line};

/// How long the first copy of the request waits for a sign of the callee, and each later one.
const FIRST_OPEN_PAUSE: Duration = Duration::from_secs(1);
const OPEN_PAUSE: Duration = Duration::from_secs(2);
/// When a part is asked for again. Discovery's answers follow each other sooner, and so need one question each.
const ASK_AGAIN_AFTER: Duration = Duration::from_millis(2_500);
/// The pause grows to this while the callee has nothing to say.
const IDLE_PAUSE: Duration = Duration::from_secs(8);

/// All copies have the call's id, which makes any request safe to repeat, even an order.
pub(super) async fn open(mut line: Line, request: &[u8], patience: &Patience) -> io::Result<Answers> {
    let began = Instant::now();
    let mut pause = FIRST_OPEN_PAUSE;
    loop {
        line.send(Kind::Open, 0, request);
        if let Ok(Some(first)) = timeout(pause, line.incoming.recv()).await {
            let (answers, pipe) = tokio::io::duplex(PART_MAX);
            tokio::spawn(fetch_parts(line, first, pipe));
            return Ok(Box::new(answers));
        }
        if patience.runs_out(line.peer, began) {
            return Err(no_answer(line.peer, request));
        }
        pause = OPEN_PAUSE;
    }
}

fn no_answer(node: NodeId, request: &[u8]) -> io::Error {
    // Only the answers may have been lost, and an operator must not be told that an order had no effect.
    let is_order = matches!(message::peek(request), Some(Call::Permitted { .. }));
    let kind = if is_order { io::ErrorKind::ConnectionAborted } else { io::ErrorKind::NotConnected };
    io::Error::new(kind, format!("node {} does not answer", node.short()))
}

/// Writes the parts to `pipe`. If the call breaks, that ends early, as the stream of a lost link does.
async fn fetch_parts(mut line: Line, mut datagram: Datagram, mut pipe: DuplexStream) {
    let mut wanted = 0_u32;
    let mut wanted_since = Instant::now();
    loop {
        match datagram.kind {
            Kind::Gone => return,
            Kind::LastPart if datagram.part == wanted => {
                // The reader may have gone.
                let _ = pipe.write_all(&datagram.bytes).await;
                return;
            }
            Kind::Part if datagram.part == wanted => {
                if hand_over(&line, &datagram.bytes, &mut pipe).await.is_err() {
                    break;
                }
                wanted = wanted.wrapping_add(1);
                wanted_since = Instant::now();
                line.send(Kind::Next, wanted, &[]);
            }
            _ => {}
        }
        let pause = wanted_since.elapsed().clamp(ASK_AGAIN_AFTER, IDLE_PAUSE);
        let Some(next) = receive(&mut line, wanted, pause, &mut pipe).await else { break };
        datagram = next;
    }
    line.send(Kind::Close, wanted, &[]);
}

/// Writes one part, and keeps the call open for as long as the reader takes.
async fn hand_over(line: &Line, bytes: &[u8], pipe: &mut DuplexStream) -> io::Result<()> {
    let mut writing = pin!(pipe.write_all(bytes));
    loop {
        if let Ok(written) = timeout(IDLE_PAUSE, &mut writing).await {
            return written;
        }
        line.send(Kind::Hold, 0, &[]);
    }
}

/// Waits for the callee, and asks again after `pause`. Returns `None` once it or the reader has gone.
async fn receive(line: &mut Line, wanted: u32, pause: Duration, pipe: &mut DuplexStream) -> Option<Datagram> {
    let lost_at = Instant::now() + LOST_AFTER;
    let mut asks_at = Instant::now() + pause;
    while asks_at < lost_at {
        tokio::select! {
            datagram = line.incoming.recv() => return datagram,
            _ = pipe.read_u8() => return None,
            () = sleep_until(asks_at) => line.send(Kind::Next, wanted, &[]),
        }
        asks_at += ASK_AGAIN_AFTER;
    }
    None
}

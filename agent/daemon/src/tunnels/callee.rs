//! The end that is called: has the request served once, and sends each part of the answers as often as it is asked for.

use std::time::Duration;

use futures::FutureExt as _;
use groundswell_api::calls::REACH_WITHIN;
use groundswell_network::transfer::PieceStream;
use groundswell_protocol::bounds::LETTER_AGE_MAX;
use groundswell_protocol::identity::NodeId;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until, timeout};

use super::datagram::{Kind, PART_MAX};
use super::{LOST_AFTER, Line};

/// No copy of a request comes later than this: it is repeated, waits for its tunnel, and is held back by relays.
const REMEMBERED_FOR: Duration =
    REACH_WITHIN.saturating_add(Duration::from_millis(LETTER_AGE_MAX.0 + 10_000));

struct Part {
    kind: Kind,
    bytes: Vec<u8>,
}

pub(super) async fn serve(mut line: Line, request: Vec<u8>, accepted: mpsc::Sender<(NodeId, PieceStream)>) {
    let forgets_at = Instant::now() + REMEMBERED_FOR;
    let (mut pipe, stream) = tokio::io::duplex(PART_MAX);
    // The request fits the pipe. If nobody serves it, the caller gets answers that end early.
    let _ = pipe.write_all(&request).await;
    drop(request);
    let stream: PieceStream = Box::new(stream);
    drop(accepted.send((line.peer, stream)).await);

    send_parts(&mut line, pipe).await;
    line.incoming.close();
    sleep_until(forgets_at).await;
}

/// Returns once the caller has hung up or fallen silent, as it does when it has the last part.
async fn send_parts(line: &mut Line, mut pipe: DuplexStream) {
    let mut number = 0_u32;
    let mut current: Option<Part> = None;
    loop {
        let received = tokio::select! {
            part = read_part(&mut pipe), if current.is_none() => {
                line.send(part.kind, number, &part.bytes);
                current = Some(part);
                continue;
            }
            received = timeout(LOST_AFTER, line.incoming.recv()) => received,
        };
        let Ok(Some(datagram)) = received else { return };
        match datagram.kind {
            Kind::Close => return,
            Kind::Open | Kind::Next if datagram.part == number => match &current {
                Some(part) => line.send(part.kind, number, &part.bytes),
                None => line.send(Kind::Wait, number, &[]),
            },
            Kind::Next if current.is_some() && datagram.part == number.wrapping_add(1) => {
                number = datagram.part;
                current = None;
            }
            _ => {}
        }
    }
}

/// Waits for one byte, and adds all that is there. Nothing is lost if this is cancelled.
async fn read_part(pipe: &mut DuplexStream) -> Part {
    let Ok(first) = pipe.read_u8().await else { return Part { kind: Kind::LastPart, bytes: Vec::new() } };
    let mut bytes = vec![first];
    let has_ended = pipe.take(PART_MAX as u64 - 1).read_to_end(&mut bytes).now_or_never().is_some();
    let kind = if has_ended && bytes.len() < PART_MAX { Kind::LastPart } else { Kind::Part };
    Part { kind, bytes }
}

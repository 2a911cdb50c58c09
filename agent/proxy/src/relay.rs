//! Relays a connection's bytes unread, and ends it at a good moment once clients wait for this process to exit.
//!
//! Only the order and the times of the bytes tell whether work is in flight. So a connection that seems to rest is
//! closed in two steps. First the program is told that the client sends no more. One that is idle closes its side at
//! that, and one that is still working, as a database on a long query, can answer first.

use std::io;
use std::pin::{Pin, pin};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use groundswell_http::Stream;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf, copy_bidirectional_with_sizes};
use tokio::time::{Instant, sleep};

/// A connection rests once it has been silent for this long. A shorter pause may lie within a transaction.
const QUIET_TIME: Duration = Duration::from_secs(2);
/// How long a message counts as awaiting its answer, since many get none. A connection that never rests, because of
/// heartbeats or constant use, may also go on for this long.
pub(crate) const PATIENCE: Duration = Duration::from_secs(10);
/// A side that sends this many bytes a second without being interrupted is transferring something.
const TRANSFER_RATE_MIN: u64 = 4 << 10;
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const BUFFER: usize = 8 << 10;

/// Copies in both directions until both have ended. After `awaited`, it also returns when no work is in flight.
pub(crate) async fn relay(
    client: &mut dyn Stream,
    program: &mut dyn Stream,
    awaited: impl Future<Output = ()>,
) -> io::Result<()> {
    relay_with_buffer(client, program, BUFFER, awaited).await
}

pub(crate) async fn relay_with_buffer(
    client: &mut dyn Stream,
    program: &mut dyn Stream,
    buffer: usize,
    awaited: impl Future<Output = ()>,
) -> io::Result<()> {
    relay_flow(client, program, buffer, Flow::new(), awaited).await
}

/// Like [`relay`], but waits for no late answer. A WebSocket's last message is often a subscription, which gets none.
pub(crate) async fn relay_websocket(
    client: &mut dyn Stream,
    program: &mut dyn Stream,
    awaited: impl Future<Output = ()>,
) -> io::Result<()> {
    let flow = Flow { waits_for_late_answer: false, ..Flow::new() };
    relay_flow(client, program, BUFFER, flow, awaited).await
}

async fn relay_flow(
    client: &mut dyn Stream,
    mut program: &mut dyn Stream,
    buffer: usize,
    flow: Flow,
    awaited: impl Future<Output = ()>,
) -> io::Result<()> {
    let flow = Mutex::new(flow);
    let mut client = WatchedClient { stream: client, flow: &flow };
    let mut copying = pin!(copy_bidirectional_with_sizes(&mut client, &mut program, buffer, buffer));
    tokio::select! {
        biased;
        copied = &mut copying => return copied.map(drop),
        () = awaited => lock(&flow).awaited_at = Some(Instant::now()),
    }

    loop {
        lock(&flow).close_input_if_at_rest();
        // Polling the copy makes it notice that its input is closed.
        tokio::select! {
            biased;
            copied = &mut copying => return copied.map(drop),
            () = sleep(POLL_INTERVAL) => {}
        }
        if lock(&flow).is_abandoned() {
            return Ok(());
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Side {
    Client,
    Program,
}

/// What has passed lately. A turn is all that one side sends before the other speaks.
struct Flow {
    speaker: Side,
    turn_began: Instant,
    turn_bytes: u64,
    last_byte_at: Instant,
    /// The client has yet to take what the program has sent.
    is_backed_up: bool,
    /// Since when clients wait for this process to exit.
    awaited_at: Option<Instant>,
    /// Since when the program gets nothing more from the client.
    input_closed_at: Option<Instant>,
    /// A message that is still unanswered may be a long query.
    waits_for_late_answer: bool,
}

impl Flow {
    fn new() -> Self {
        let now = Instant::now();
        Self {
            speaker: Side::Program,
            turn_began: now,
            turn_bytes: 0,
            last_byte_at: now,
            is_backed_up: false,
            awaited_at: None,
            input_closed_at: None,
            waits_for_late_answer: true,
        }
    }

    fn note(&mut self, speaker: Side, bytes: usize) {
        self.last_byte_at = Instant::now();
        if self.speaker != speaker {
            self.speaker = speaker;
            self.turn_began = self.last_byte_at;
            self.turn_bytes = 0;
        }
        self.turn_bytes += bytes as u64;
    }

    fn is_quiet(&self) -> bool {
        self.last_byte_at.elapsed() >= QUIET_TIME
    }

    fn is_overdue(&self) -> bool {
        self.awaited_at.is_some_and(|at| at.elapsed() >= PATIENCE)
    }

    fn is_transferring(&self) -> bool {
        let seconds = self.turn_began.elapsed().max(PATIENCE).as_secs();
        self.is_backed_up || (!self.is_quiet() && self.turn_bytes / seconds >= TRANSFER_RATE_MIN)
    }

    fn close_input_if_at_rest(&mut self) {
        if self.is_at_rest() {
            self.close_input();
        }
    }

    fn close_input(&mut self) {
        self.input_closed_at.get_or_insert_with(Instant::now);
    }

    fn is_at_rest(&self) -> bool {
        let awaits_answer = self.speaker == Side::Client && self.turn_began.elapsed() < PATIENCE;
        if awaits_answer || self.is_transferring() {
            return false;
        }
        self.is_quiet() || self.is_overdue()
    }

    /// Whether the client's next bytes would begin an exchange for which there is no more time.
    fn refuses_request(&self) -> bool {
        self.speaker == Side::Program && self.is_overdue() && !self.is_transferring()
    }

    /// Whether the program has ignored the end of its input, although it owes no answer and sends at most a trickle.
    fn is_abandoned(&self) -> bool {
        let Some(closed_at) = self.input_closed_at else { return false };
        let owes_answer = self.speaker == Side::Client && self.waits_for_late_answer;
        if owes_answer || self.is_transferring() {
            return false;
        }
        // An answer that has only just begun gets its time too.
        let has_had_time = closed_at.max(self.turn_began).elapsed() >= PATIENCE;
        has_had_time || self.last_byte_at.elapsed() >= PATIENCE
    }
}

fn lock(flow: &Mutex<Flow>) -> MutexGuard<'_, Flow> {
    flow.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The client's stream, which keeps the [`Flow`] up to date and ends when that says so.
struct WatchedClient<'a> {
    stream: &'a mut dyn Stream,
    flow: &'a Mutex<Flow>,
}

impl AsyncRead for WatchedClient<'_> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        task: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if lock(self.flow).input_closed_at.is_some() {
            return Poll::Ready(Ok(()));
        }
        let before = into.filled().len();
        ready!(Pin::new(&mut *self.stream).poll_read(task, into))?;

        let bytes = into.filled().len() - before;
        let mut flow = lock(self.flow);
        if flow.refuses_request() {
            // The program sees none of it, so it is never carried out in part.
            into.set_filled(before);
            flow.close_input();
        } else if bytes > 0 {
            flow.note(Side::Client, bytes);
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for WatchedClient<'_> {
    fn poll_write(mut self: Pin<&mut Self>, task: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut *self.stream).poll_write(task, bytes);
        let mut flow = lock(self.flow);
        flow.is_backed_up = written.is_pending();
        if let Poll::Ready(Ok(count)) = written {
            flow.note(Side::Program, count);
        }
        written
    }

    fn poll_flush(mut self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.stream).poll_flush(task)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.stream).poll_shutdown(task)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);
    const GRACE: Duration = Duration::from_secs(60);
    const NO_ANSWER: u8 = u8::MAX;

    /// Answers each byte after as many seconds, and exits at the end of its input.
    async fn database(mut stream: DuplexStream) {
        while let Ok(seconds) = stream.read_u8().await {
            if seconds != NO_ANSWER {
                sleep(SECOND * u32::from(seconds)).await;
                stream.write_u8(seconds).await.unwrap();
            }
        }
    }

    /// Relays between the two, while clients wait for its end from the start. Returns how many seconds that took, and
    /// what the client has returned.
    async fn drain<T>(
        client: impl AsyncFnOnce(&mut DuplexStream) -> T,
        program: impl AsyncFnOnce(DuplexStream),
    ) -> (u64, T) {
        let (mut client_end, mut near) = duplex(BUFFER);
        let (mut far, program_end) = duplex(BUFFER);
        let began = Instant::now();
        let relaying = async move {
            let _ = tokio::time::timeout(GRACE, relay(&mut near, &mut far, async {})).await;
            began.elapsed().as_secs()
        };
        let (seconds, result, ()) = tokio::join!(relaying, client(&mut client_end), program(program_end));
        (seconds, result)
    }

    async fn ask(stream: &mut DuplexStream, seconds: u8) -> io::Result<u8> {
        stream.write_u8(seconds).await?;
        stream.read_u8().await
    }

    #[tokio::test(start_paused = true)]
    async fn an_idle_connection_ends_soon_and_a_long_query_gets_its_answer_first() {
        for seconds in [0, 5, 40] {
            let (took, answer) = drain(async |stream| ask(stream, seconds).await, database).await;
            assert_eq!(answer.unwrap(), seconds);
            assert!(took <= u64::from(seconds) + QUIET_TIME.as_secs(), "{took} s");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_message_that_gets_no_answer_is_not_waited_for_long() {
        let (took, _) = drain(async |stream| stream.write_u8(NO_ANSWER).await, database).await;
        assert_eq!(took, PATIENCE.as_secs());
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_in_constant_use_ends_between_two_exchanges() {
        let client = async |stream: &mut DuplexStream| {
            let mut answers = 0;
            while ask(stream, 3).await.is_ok() {
                answers += 1;
            }
            answers
        };
        assert_eq!(drain(client, database).await, (12, 4));
    }

    #[tokio::test(start_paused = true)]
    async fn a_program_that_never_reads_is_left_unless_it_transfers() {
        let silent = async |_stream: DuplexStream| sleep(GRACE).await;
        assert_eq!(drain(async |_| (), silent).await.0, PATIENCE.as_secs());

        let read_all = async |stream: &mut DuplexStream| stream.read_to_end(&mut Vec::new()).await;
        let ticking = async |mut stream: DuplexStream| {
            while stream.write_u8(0).await.is_ok() {
                sleep(3 * SECOND).await;
            }
        };
        assert_eq!(drain(read_all, ticking).await.0, (QUIET_TIME + PATIENCE).as_secs());

        let sending = async |mut stream: DuplexStream| {
            for _ in 0..30 {
                stream.write_all(&[0; BUFFER]).await.unwrap();
                sleep(SECOND).await;
            }
        };
        assert_eq!(drain(read_all, sending).await.1.unwrap(), 30 * BUFFER);
    }

    #[tokio::test(start_paused = true)]
    async fn a_websockets_subscription_is_not_taken_for_a_long_query() {
        let (mut client, mut near) = duplex(BUFFER);
        let (mut far, _program) = duplex(BUFFER);
        client.write_all(b"subscribe").await.unwrap();
        let relaying = relay_websocket(&mut near, &mut far, async {});
        tokio::time::timeout(PATIENCE + SECOND, relaying).await.expect("it is closed").unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn an_upload_is_not_cut_off() {
        let client = async |stream: &mut DuplexStream| {
            for _ in 0..30 {
                stream.write_all(&[NO_ANSWER; BUFFER]).await?;
                sleep(SECOND).await;
            }
            ask(stream, 0).await
        };
        assert!(drain(client, database).await.1.is_ok());
    }
}

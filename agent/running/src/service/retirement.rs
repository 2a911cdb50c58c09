//! Stops a version that has been replaced, without losing the connections that wait on its own sockets.

use std::sync::Arc;
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use tokio::time::{Instant, sleep};

use super::deployment::{OpenPort, sockets_of, stop_instances};
use super::runner::{Instance, Program, Runner};

/// Handshakes that began before the traffic was moved still end on the old socket. Covers one retransmission.
pub(super) const HANDSHAKE_TIME: Duration = Duration::from_millis(1_500);
/// A version that leaves connections waiting this long has crashed or hangs.
const STALL_TIME: Duration = Duration::from_millis(200);
const DRAIN_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A replaced version that is yet to be stopped.
pub(super) struct Retirement {
    pub(super) runner: Arc<dyn Runner>,
    pub(super) instances: Vec<Instance>,
    /// The sockets that close with it.
    pub(super) own_ports: Vec<OpenPort>,
    /// If its traffic was moved to other sockets: when the last connection can arrive.
    pub(super) drain_until: Option<Instant>,
    /// The program of the version that stays, with this one's sockets. It is started if this one leaves connections
    /// waiting.
    pub(super) substitute: Option<(Program, Vec<OpenPort>)>,
}

impl Retirement {
    /// Drains the version's sockets, stops its instances, and closes the sockets.
    pub(super) async fn run(mut self) {
        if let Some(until) = self.drain_until {
            self.drain(until).await;
        }
        stop_instances(self.instances).await;
        for port in self.own_ports {
            self.runner.close_socket(port.socket).await;
        }
    }

    /// Waits until `until` has passed and no connection is queued, or a queue has not emptied for [`DRAIN_TIMEOUT`].
    async fn drain(&mut self, until: Instant) {
        let mut empty_at = Instant::now();
        while empty_at.elapsed() < DRAIN_TIMEOUT {
            if !self.own_ports.iter().any(has_waiting_connections) {
                empty_at = Instant::now();
                if empty_at >= until {
                    return;
                }
            } else if empty_at.elapsed() >= STALL_TIME
                && let Some((program, ports)) = self.substitute.take()
            {
                let started = self.runner.start(program, sockets_of(&ports)).await;
                if let Ok(instance) = started {
                    self.instances.push(instance);
                }
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

fn has_waiting_connections(port: &OpenPort) -> bool {
    let mut polled = [PollFd::new(&port.socket.listener, PollFlags::IN)];
    poll(&mut polled, Some(&Timespec::default())).is_ok() && polled[0].revents().contains(PollFlags::IN)
}

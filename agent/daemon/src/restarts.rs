//! Holds an operator's call back while its member's agent may be restarting (L15).
//!
//! The wait counts from the end of the member's link. So a machine that is gone delays commands only for a moment after
//! its loss, however many calls they make.

use std::io;
use std::time::Duration;

use groundswell_api::calls::permit::RESTART_WITHIN;
use groundswell_api::calls::{Answers, Transport as _, message};
use groundswell_protocol::identity::NodeId;
use tokio::time::{Instant, sleep};

use crate::peers::{Peers, is_irreplaceable};

/// The wait for a call that is no part of an order. Most are surveys, which go on without a machine that is gone.
const QUESTION_PATIENCE: Duration = Duration::from_secs(15);
const RETRY_EVERY: Duration = Duration::from_millis(250);

/// Sends a call, and again if that fails while the member may be restarting. No order takes effect twice by this, since
/// its permit works once, and not at all after a restart.
pub(crate) async fn deliver(peers: &Peers, node: NodeId, call: Vec<u8>) -> io::Result<Answers> {
    if !is_always_connected(peers, &node) {
        return peers.deliver(node, call).await;
    }
    let is_order = message::peek(&call).is_some_and(|call| is_irreplaceable(&call));
    let patience = if is_order { RESTART_WITHIN } else { QUESTION_PATIENCE };
    let began = Instant::now();
    loop {
        // The link of an agent that was killed lasts until the first attempt has failed, or longer.
        let was_linked = peers.linked().contains(&node);
        let error = match peers.deliver(node, call.clone()).await {
            Ok(answers) => return Ok(answers),
            Err(error) => error,
        };
        let may_return = was_linked || peers.link_ends.is_recent(&node, patience);
        if !may_return || began.elapsed() >= patience {
            return Err(error);
        }
        sleep(RETRY_EVERY).await;
    }
}

/// Whether `node` is another member, and no device, whose link ends after each check-in.
fn is_always_connected(peers: &Peers, node: &NodeId) -> bool {
    let Some(census) = peers.census() else { return false };
    *node != peers.own_node() && census.member(node).is_some_and(|member| !census.is_device(member))
}

#[cfg(test)]
mod tests {
    use groundswell_api::calls::Call;

    use super::*;
    use crate::link_ends::LINKING_TIME;
    use crate::testing::TestMembers;

    async fn time_to_fail(peers: &Peers, node: NodeId, call: &Call) -> u64 {
        let began = Instant::now();
        assert!(deliver(peers, node, message::encode(call, &[]).unwrap()).await.is_err());
        began.elapsed().as_secs()
    }

    #[tokio::test(start_paused = true)]
    async fn a_call_waits_for_an_agent_that_restarts() {
        let members = TestMembers::new(2);
        let peers = members.peers(0);
        let node = members.node(1);
        sleep(LINKING_TIME).await;

        peers.link_ends.note(node);
        let restart = async {
            sleep(Duration::from_secs(25)).await;
            members.network.serve(node, |_| async { message::answer((), &[]) });
        };
        let call = message::encode(&Call::Challenge, &[]).unwrap();
        let (delivered, ()) = tokio::join!(deliver(&peers, node, call), restart);
        assert!(delivered.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn a_machine_that_is_gone_is_waited_for_once() {
        let members = TestMembers::new(2);
        let peers = members.peers(0);
        let node = members.node(1);
        sleep(LINKING_TIME).await;
        assert_eq!(time_to_fail(&peers, node, &Call::Challenge).await, 0);

        peers.link_ends.note(node);
        assert_eq!(time_to_fail(&peers, node, &Call::Platform).await, 15);
        assert_eq!(time_to_fail(&peers, node, &Call::Platform).await, 0);
        assert_eq!(time_to_fail(&peers, node, &Call::Challenge).await, 15);
        assert_eq!(time_to_fail(&peers, node, &Call::Challenge).await, 0);
    }
}

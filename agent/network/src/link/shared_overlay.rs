//! The overlay with its clock. The swarm task drives it, and the link's handles only read it.

use std::sync::Arc;
use std::time::{Duration, Instant};

use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::Entropy;
use groundswell_protocol::overlay::{Action, Counters, Overlay};
use groundswell_protocol::time::Time;
use parking_lot::Mutex;

use super::behaviour::links_max;
use super::cipher::TunnelCipher;
use super::settings::{LinkError, LinkSettings};

#[derive(Clone)]
pub(super) struct SharedOverlay {
    overlay: Arc<Mutex<Overlay>>,
    origin: Instant,
}

impl SharedOverlay {
    pub(super) fn new(own: NodeId, settings: &LinkSettings) -> Result<Self, LinkError> {
        let mut entropy = Entropy([0; 32]);
        getrandom::fill(&mut entropy.0)
            .map_err(|error| LinkError::Setup(format!("no randomness: {error}")))?;
        let cipher = Box::new(TunnelCipher::new(&settings.seed, &settings.fleet));
        let overlay = Overlay::new(own, links_max(settings) as usize, &entropy, cipher);
        Ok(Self { overlay: Arc::new(Mutex::new(overlay)), origin: Instant::now() })
    }

    /// Gives the overlay an input, with the present time.
    pub(super) fn tell(&self, input: impl FnOnce(&mut Overlay, Time)) {
        let now = Time(u64::try_from(self.origin.elapsed().as_millis()).unwrap_or(u64::MAX));
        input(&mut self.overlay.lock(), now);
    }

    pub(super) fn take_actions(&self) -> Vec<Action> {
        self.overlay.lock().take_actions()
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.origin.checked_add(Duration::from_millis(self.overlay.lock().deadline()?.0))
    }

    pub(super) fn is_active(&self) -> bool {
        self.overlay.lock().is_active()
    }

    pub(super) fn routes_to(&self, node: &NodeId) -> bool {
        self.overlay.lock().routes_to(node)
    }

    pub(super) fn kept_links(&self) -> Vec<NodeId> {
        self.overlay.lock().kept_links().collect()
    }

    pub(super) fn counters(&self) -> Counters {
        self.overlay.lock().counters()
    }
}

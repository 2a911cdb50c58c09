//! This machine's instance of the core, with the clock that it runs on and the recording of what it does.

mod clock;
mod recorder;

use std::ops::Deref;

use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::node::{Input, Node, Status};
use groundswell_protocol::recording::Effects;
use groundswell_protocol::time::Time;
use groundswell_protocol::trust::manifest::Manifest;
use groundswell_protocol::trust::names::ComponentName;
use tokio::time::Instant;

pub(crate) use self::clock::Clock;
pub(crate) use self::recorder::Recorder;

/// The core. Anybody may read it, through `Deref`, but only [`Self::handle`] changes it, so a recording misses nothing.
pub(crate) struct LocalNode {
    node: Node,
    clock: Clock,
    recorder: Option<Recorder>,
}

impl LocalNode {
    pub(crate) fn new(node: Node, clock: Clock, recorder: Option<Recorder>) -> Self {
        Self { node, clock, recorder }
    }

    /// Passes an input to the core. The caller must perform the effects before the next input.
    pub(crate) fn handle(&mut self, input: Input<'_>) -> Effects {
        let now = self.now();
        if let Some(recorder) = &mut self.recorder {
            recorder.record_input(now, &input);
        }
        let effects = self.node.effects_of(now, input);
        if let Some(recorder) = &mut self.recorder {
            recorder.record_effects(&effects);
        }
        effects
    }

    /// Returns the time since the agent's start.
    pub(crate) fn now(&self) -> Time {
        self.clock.now()
    }

    /// Returns when the core next wants an `Input::Wake`.
    pub(crate) fn wake_at(&self) -> Option<Instant> {
        self.node.next_deadline().map(|deadline| self.clock.instant(deadline))
    }

    /// Returns the status. This is costly, since it lists every member and every rollout.
    pub(crate) fn current_status(&self) -> Status {
        let mut status = self.node.status(self.now());
        groundswell_api::rollouts::remove_values(&mut status.rollouts);
        status
    }

    pub(crate) fn finish_recording(&mut self) {
        if let Some(recorder) = self.recorder.take() {
            recorder.finish();
        }
    }
}

impl Deref for LocalNode {
    type Target = Node;

    fn deref(&self) -> &Node {
        &self.node
    }
}

/// Returns the manifest of a component's rollout, if the core still has it.
pub(crate) fn find_manifest<'a>(
    node: &'a Node,
    component: &'a ComponentName,
    rollout: RolloutId,
) -> Option<&'a Manifest> {
    let (_, manifest) = node.manifests_of(component).find(|(id, _)| *id == rollout)?;
    Some(manifest)
}

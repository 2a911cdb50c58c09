//! Updates the rollout history and the metrics from a snapshot of the node's status, after events that affect them.

use std::path::Path;

use groundswell_protocol::node::event::Stage;
use groundswell_protocol::node::{Event, SignedBy, Status};
use groundswell_protocol::trust::command::Instruction;

use super::Agent;
use crate::control::events::unix_ms;
use crate::history::keeper::Keeper;
use crate::history::writer::Writer;

/// Relative to the data directory.
const FILE: &str = "history.jsonl";

/// Appends to the rollout history.
pub(super) struct History {
    keeper: Keeper,
    writer: Writer,
}

impl History {
    pub(super) fn open(data: &Path) -> std::io::Result<Self> {
        let (writer, recorded) = Writer::start(history_path(data))?;
        Ok(Self { keeper: Keeper::new(recorded), writer })
    }

    fn look(&mut self, status: &Status, starting: bool) {
        self.writer.write(self.keeper.look(status, unix_ms(), starting));
    }

    /// Waits for pending writes.
    pub(super) async fn end(self) {
        // A panic has been logged already.
        let _ = tokio::task::spawn_blocking(move || self.writer.end()).await;
    }
}

pub(super) fn history_path(data: &Path) -> std::path::PathBuf {
    data.join(FILE)
}

/// Whether the event affects history or metrics. A snapshot costs as much as `swell status`, too much for every vote.
pub(super) fn is_worth_a_look(event: &Event) -> bool {
    matches!(
        event,
        Event::Rollout { .. }
            | Event::Done { .. }
            | Event::Stopped { .. }
            | Event::StopTakenBack { .. }
            | Event::Switched { .. }
            | Event::Health { .. }
            | Event::Policy { .. }
            | Event::Census { .. }
            | Event::Stage {
                to: Stage::Healthy | Stage::Confirmed | Stage::Reverted | Stage::Failed | Stage::Stuck,
                ..
            }
    )
}

impl Agent {
    /// `starting` is true for the first snapshot after start-up.
    pub(super) fn take_stock(&mut self, starting: bool) {
        let status = self.node.status(self.clock.now());
        self.metrics.set_status(&status);
        self.history.look(&status, starting);
    }

    /// Records which keys signed a stop command, since the status does not include them.
    pub(super) fn note_operators(&mut self, event: &Event, signed_by: &[SignedBy]) {
        if let Event::Commanded { rollout, instruction: Instruction::Stop, .. } = event {
            self.history.keeper.stopped_by(*rollout, signed_by.iter().map(|signer| signer.key).collect());
        }
    }
}

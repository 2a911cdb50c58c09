//! Takes stock when something has changed that is remembered or measured: one look at the node's status, for the history
//! of rollouts and for metrics.

use std::path::Path;

use groundswell_protocol::node::event::Stage;
use groundswell_protocol::node::{Event, SignedBy, Status};
use groundswell_protocol::trust::command::Instruction;

use super::Agent;
use crate::control::events::unix_ms;
use crate::history::keeper::Keeper;
use crate::history::writer::Writer;

/// The file below the data directory.
const FILE: &str = "history.jsonl";

/// The history of rollouts, as it is written.
pub(super) struct History {
    keeper: Keeper,
    writer: Writer,
}

impl History {
    /// Goes on with the history in the data directory.
    pub(super) fn open(data: &Path) -> std::io::Result<Self> {
        let (writer, recorded) = Writer::start(history_path(data))?;
        Ok(Self { keeper: Keeper::new(recorded), writer })
    }

    fn look(&mut self, status: &Status, starting: bool) {
        self.writer.write(self.keeper.look(status, unix_ms(), starting));
    }

    /// Waits until it is written.
    pub(super) async fn end(self) {
        // A panic on the way was logged.
        let _ = tokio::task::spawn_blocking(move || self.writer.end()).await;
    }
}

/// The history's file in this data directory.
pub(super) fn history_path(data: &Path) -> std::path::PathBuf {
    data.join(FILE)
}

/// Whether the event changes what is remembered or measured. A look costs as much as `swell status`, so not every vote
/// is worth one.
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
    /// Looks at the node; `starting` for the first time.
    pub(super) fn take_stock(&mut self, starting: bool) {
        let status = self.node.status(self.clock.now());
        self.metrics.set_status(&status);
        self.history.look(&status, starting);
    }

    /// Remembers whose keys signed an order to stop a rollout: statuses do not say.
    pub(super) fn note_operators(&mut self, event: &Event, signed_by: &[SignedBy]) {
        if let Event::Commanded { rollout, instruction: Instruction::Stop, .. } = event {
            self.history.keeper.stopped_by(*rollout, signed_by.iter().map(|signer| signer.key).collect());
        }
    }
}

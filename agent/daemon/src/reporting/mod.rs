//! Passes what happens on to those outside the fleet: logs, history, metrics, receivers, traces and the web page.
//!
//! Some of them follow the core's events. The others are brought up to date from a *snapshot* of its status, which is
//! costly, so `schedule` decides when one is taken. `audit` words the entries of the audit log.

mod audit;
mod schedule;

use std::collections::BTreeSet;
use std::io;
use std::time::Instant;

use groundswell_api::rollouts::RolloutRecord;
use groundswell_api::timeline::Timelines;
use groundswell_config::Config;
use groundswell_explain::watch::{OwnFinding, own_findings};
use groundswell_history::audit::Entry;
use groundswell_history::audit::writer::AuditWriter;
use groundswell_history::rollouts::tracker::HistoryTracker;
use groundswell_history::rollouts::writer::{HistoryReader, HistoryWriter};
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::identity::KeyPair;
use groundswell_protocol::measure::compare::Verdict;
use groundswell_protocol::node::{Event, Node, SignedBy};
use groundswell_protocol::trust::command::Instruction;
use groundswell_reporting::notifications::Notifier;
use groundswell_reporting::telemetry::logs::log_event;
use groundswell_reporting::telemetry::metrics::Metrics;
use groundswell_reporting::telemetry::traces::Tracer;
use groundswell_storage::archive::Archive;
use groundswell_units::clock::unix_ms;

use self::audit::AuditLog;
pub(crate) use self::schedule::needs_snapshot;
use self::schedule::{REFRESH_EVERY, SnapshotSchedule};
use crate::control::EventLog;
use crate::health::Exchange;
use crate::node::LocalNode;

const HISTORY_FILE: &str = "history.jsonl";

/// The outputs that other tasks read or run. Clones share them.
#[derive(Clone)]
pub(crate) struct Outputs {
    pub(crate) events: EventLog,
    pub(crate) metrics: Metrics,
    pub(crate) notifier: Notifier,
    pub(crate) tracer: Tracer,
    pub(crate) timelines: Timelines,
    pub(crate) history: HistoryReader,
}

pub(crate) struct Reporting {
    pub(crate) outputs: Outputs,
    health: Exchange,
    audit: AuditLog,
    tracker: HistoryTracker,
    history: HistoryWriter,
    archive: Archive,
    snapshots: SnapshotSchedule,
    conditions_due: Instant,
    /// The rollouts that had ended before this start.
    ended_before: BTreeSet<RolloutId>,
    /// What this machine had found under watch at the last snapshot.
    watch_findings: Vec<OwnFinding>,
}

impl Reporting {
    /// Opens all outputs, and takes the first snapshot. Fails if a writer's thread cannot start.
    pub(crate) fn open(
        config: &Config,
        key: &KeyPair,
        node: &LocalNode,
        health: Exchange,
    ) -> io::Result<Self> {
        let (history, records) = HistoryWriter::start(config.data.join(HISTORY_FILE))?;
        let archive = Archive::start(&config.data)?;
        let status = node.current_status();
        let audit = AuditLog::open(&config.data, key, node, &status, &records)?;
        let outputs = Outputs {
            events: EventLog::new(),
            metrics: Metrics::new(),
            notifier: Notifier::open(&config.data, config.notifications.clone(), &status, &records),
            tracer: Tracer::new(status.node, config.traces.clone()),
            timelines: Timelines::default(),
            history: history.reader(),
        };

        let ended = records.iter().filter(|record| record.ending.is_some());
        let mut reporting = Self {
            ended_before: ended.map(|record| record.rollout).collect(),
            outputs,
            health,
            audit,
            tracker: HistoryTracker::new(records),
            history,
            archive,
            snapshots: SnapshotSchedule::default(),
            conditions_due: Instant::now(),
            watch_findings: Vec::new(),
        };
        reporting.take_snapshot(node);
        Ok(reporting)
    }

    pub(crate) fn configure(&self, config: &Config) {
        self.outputs.notifier.configure(config.notifications.clone());
        self.outputs.tracer.configure(config.traces.clone());
    }

    pub(crate) fn audit(&self) -> &AuditWriter {
        &self.audit.writer
    }

    pub(crate) fn watch_findings(&self) -> Vec<OwnFinding> {
        self.watch_findings.clone()
    }

    /// Passes an event to every output that follows events.
    pub(crate) fn report(&mut self, node: &Node, event: Event) {
        let signed_by = node.signers_of(&event);
        self.record_cause(&event, &signed_by);
        if let Event::StopTakenBack { rollout } = &event {
            self.ended_before.remove(rollout);
        }
        if !self.repeats_the_past(&event) {
            self.outputs.timelines.observe(&event, unix_ms());
            self.outputs.tracer.observe_event(&event, unix_ms());
            for entry in self.audit.observe(node, &event, &signed_by) {
                if entry.rolls_back
                    && let Some(rollout) = entry.rollout
                {
                    self.outputs.notifier.note_rollback(rollout);
                }
                self.audit().write(entry);
            }
        }

        log_event(&event, &signed_by);
        self.outputs.metrics.observe(&event);
        self.outputs.events.push_signed(event, signed_by);
    }

    /// At each start, the core derives the waves and ends of old rollouts anew.
    fn repeats_the_past(&self, event: &Event) -> bool {
        match event {
            Event::Opened { rollout, .. } | Event::Done { rollout } | Event::Stopped { rollout, .. } => {
                self.ended_before.contains(rollout)
            }
            _ => false,
        }
    }

    /// Records who or what is behind a stop or an approval, since the status may not say.
    fn record_cause(&mut self, event: &Event, signed_by: &[SignedBy]) {
        let keys = signed_by.iter().map(|signer| signer.key);
        match event {
            Event::Commanded { rollout, instruction: Instruction::Stop, .. } => {
                self.tracker.stopped_by(*rollout, keys.collect());
            }
            Event::Commanded { rollout, instruction: Instruction::Approve(ring), note } => {
                self.tracker.approved(*rollout, *ring, keys.collect(), note.clone());
            }
            Event::Compared { rollout, verdict: Verdict::Worse, what } => {
                self.tracker.found_worse(*rollout, what.clone());
            }
            _ => {}
        }
    }

    /// Brings every output that follows the status up to date.
    pub(crate) fn take_snapshot(&mut self, node: &LocalNode) {
        let mut status = node.current_status();
        self.health.mark_silence(&mut status);
        self.outputs.metrics.set_status(&status);
        self.watch_findings = own_findings(&status);

        let changed = self.tracker.update(&status, unix_ms(), self.snapshots.is_first());
        self.history.write(changed.clone());
        self.snapshots.note_taken(&status, &self.outputs.notifier.receivers());

        for entry in changed.iter().filter_map(Entry::of_verdict) {
            self.audit().write(entry);
        }
        self.outputs.notifier.observe(&status, &changed);
        self.outputs.tracer.observe(&status, &changed);
        self.archive.update(&status, |rollout| node.release_facts(rollout).into_iter().next());
    }

    /// Takes a snapshot now, or with many rollouts or members leaves it for [`Self::deferred_snapshot_at`].
    pub(crate) fn take_snapshot_soon(&mut self, node: &LocalNode) {
        if self.snapshots.is_throttled() {
            self.snapshots.defer();
        } else {
            self.take_snapshot(node);
        }
    }

    /// Returns when the loop must take the snapshot that events wait for.
    pub(crate) fn deferred_snapshot_at(&self) -> Option<Instant> {
        self.snapshots.deferred_until()
    }

    /// Updates what changes without any event.
    pub(crate) fn refresh(&mut self, node: &LocalNode) {
        let now = Instant::now();
        if self.snapshots.is_refresh_due() {
            self.take_snapshot(node);
        } else if self.conditions_due <= now {
            self.conditions_due = now + REFRESH_EVERY;
            self.outputs.metrics.set_conditions(node.conditions(node.now()));
        }
        self.outputs.metrics.set_outputs(&self.audit().view(), &self.outputs.notifier.views());
    }

    /// Adds the rollouts of a backup to the history.
    pub(crate) fn add_history(&mut self, records: Vec<RolloutRecord>) {
        self.history.write(self.tracker.adopt(records));
    }

    /// Waits for pending writes.
    pub(crate) async fn close(self) {
        let Self { history, archive, audit, outputs, .. } = self;
        // A failure or a panic has been logged already.
        let _ = tokio::task::spawn_blocking(move || {
            history.finish();
            archive.finish();
        })
        .await;
        let _ = tokio::task::spawn_blocking(move || {
            audit.writer.finish();
            outputs.notifier.save()
        })
        .await;
    }
}

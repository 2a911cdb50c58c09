//! Answers what background tasks ask of the loop, and gathers the status from all parts.

use groundswell_api::components::{Action, ActionError, ActionOutcome};
use groundswell_api::maintenance::{Outcome, Resource};
use groundswell_api::messages::{AgentStatus, MembershipView};
use groundswell_api::network::{Notice, NoticeKind};
use groundswell_api::reports::FleetHealth;
use groundswell_history::audit::{Entry, Kind};
use groundswell_protocol::facts::SignedFact;
use groundswell_protocol::node::event::ServiceStep;
use groundswell_protocol::node::{Event, Input, InputVerdict, Refusal};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_units::clock::unix_ms;
use tokio::sync::oneshot;

use super::Agent;
use crate::datasets::is_one_of_several;
use crate::devices::Device;
use crate::discovery::{audiences_of, rings_for};
use crate::environment::carries_state;
use crate::firewall::{clients_of, servers_of};
use crate::health::{MachineDetails, Observation, OwnCopies};
use crate::mailbox::{Request, Responder, respond};
use crate::maintenance;
use crate::migration_snapshots::databases_of;
use crate::node::find_manifest;
use crate::process::VERSION;
use crate::secret_keys::may_read;

impl Agent {
    pub(super) fn handle_request(&mut self, request: Request) {
        let now = self.node.now();
        let statuses = self.components.statuses();
        match request {
            Request::Status(answer) => respond(answer, self.status()),
            Request::Config(answer) => respond(answer, Box::new(self.config.clone())),
            Request::Trust(answer) => respond(answer, self.node.trust_facts()),
            Request::Release(rollout, answer) => respond(answer, self.node.release_facts(rollout)),
            Request::Outcome(rollout, answer) => respond(answer, self.node.outcome_facts(rollout)),
            Request::Shippers(envelope, answer) => self.components.find_shippers(envelope, answer),
            Request::MayRead(claim, answer) => {
                respond(answer, may_read(&claim, &self.node, &self.shared.membership));
            }
            Request::Report(answer) => {
                respond(answer, self.health.report(self.observe_machine(), self.machine_details()));
            }
            Request::Past(component, period, answer) => {
                respond(answer, self.health.past(statuses, &component, period, now));
            }
            Request::Offer(answer) => respond(answer, self.node.offer(now)),
            Request::Placement(answer) => respond(answer, self.node.placement(now)),
            Request::RingsFor(component, answer) => {
                respond(answer, rings_for(&component, &self.node, &self.shared.membership, statuses));
            }
            Request::CarriesState(component, from, answer) => {
                respond(answer, carries_state(&component, &from, &self.node, &self.shared.membership));
            }
            Request::IsOneOfSeveral(component, me, answer) => {
                respond(answer, is_one_of_several(&component, &self.node, me));
            }
            Request::Audiences(component, answer) => respond(answer, audiences_of(&component, &self.node)),
            Request::Clients(names, ring, answer) => {
                respond(answer, clients_of(names, &ring, &self.node, &self.links.peers));
            }
            Request::Servers(answer) => respond(answer, servers_of(&self.node, &self.links.peers)),
            Request::Databases(migration, runner, answer) => {
                respond(answer, databases_of(&migration, runner, &self.node, &self.links.peers));
            }
            Request::Component(name, answer) => respond(answer, self.components.describe(&name)),

            Request::Submit(fact, answer) => self.submit(fact, answer),
            Request::Arrived(blobs) => {
                let ended = self.staging.fetcher.uploaded(blobs);
                self.report_fetches(ended);
            }
            Request::Upcoming { manifest, holder } => self.fetch_early(&manifest, holder),
            Request::Import(rollouts, answer) => {
                let are_done = rollouts.iter().all(|rollout| self.node.is_done(*rollout));
                if are_done {
                    for rollout in rollouts {
                        self.feed(Input::Imported(rollout));
                    }
                }
                respond(answer, are_done);
            }
            Request::Vacate(component, answer) => {
                respond(answer, self.node.has_replica(&component));
                self.feed(Input::Vacate(component));
            }
            Request::Act(component, action, answer) => self.act(component, action, answer),
            Request::Run(component, wanted, answer) => {
                self.shared.schedules.run(&self.components, &component, wanted, answer);
            }
            Request::SaveForMigration(component, migration, answer) => {
                self.components.save_for_migration(&component, migration, answer);
            }
            Request::Migrate { rollout, component, lease, answer } => {
                self.components.migrate(&self.node, rollout, &component, lease, answer);
            }
            Request::Migrated(rollout, outcome) => self.feed(Input::Migrated { rollout, outcome }),
            Request::Busy(request, done) => {
                self.busy.set(&request);
                self.update_busy();
                respond(done, ());
            }
            Request::Clean(request, answer) => self.clean(request, Some(answer)),
            Request::UpgradePlaces(answer) => respond(answer, self.node.upgrade_places()),
            Request::RunJob(job, request, answer) => self.maintenance.run(&job, request, answer),
            Request::Reload(config, answer) => respond(answer, self.reload(&config)),

            Request::Note(Some(component), what, done) => {
                self.report(Event::Service { component, step: ServiceStep::Command, what });
                respond(done, ());
            }
            Request::Note(None, what, done) => {
                self.reporting.audit().write(Entry::new(Kind::Command, format!("On this machine, {what}.")));
                respond(done, ());
            }
            Request::Record(entry) => self.reporting.audit().write(*entry),
            Request::AddHistory(records, done) => {
                self.reporting.add_history(records);
                respond(done, ());
            }
        }
    }

    pub(super) fn handle_maintenance(&mut self, request: maintenance::Request) {
        match request {
            maintenance::Request::BackUp(component, backup, answer) => {
                self.components.back_up(&component, backup, answer);
            }
            maintenance::Request::Clean(request, answer) => self.clean(request, Some(answer)),
            maintenance::Request::Report { job, run } => {
                self.reporting.outputs.metrics.maintenance().count_run(&job, run.outcome);
                self.review_maintenance();
                let what = format!("{}: {}", run.outcome.as_str(), run.what);
                self.report(Event::Maintenance { job, ok: run.outcome == Outcome::Ok, what });
            }
        }
    }

    /// Gives the core a fact, and acknowledges it only once it is durable (S9).
    fn submit(&mut self, fact: SignedFact, answer: Responder<InputVerdict>) {
        // This is checked between two inputs, so that of two publishers at the same moment one wins and the other is
        // told.
        if self.node.would_conflict(&fact) {
            respond(answer, InputVerdict::Refused(Refusal::SequenceTaken));
            return;
        }
        let mut effects = self.node.handle(Input::Submitted(fact));
        let verdict = effects.verdict.take().unwrap_or(InputVerdict::Known);
        match effects.last_write() {
            Some(write) if verdict == InputVerdict::Accepted => self.journal.answer_after(write, answer),
            _ => respond(answer, verdict),
        }
        self.perform(effects);
    }

    /// Passes an operator's command to a component. `start` and `restart` also end the core's pause before a retry.
    fn act(&mut self, component: ComponentName, action: Action, answer: Responder<ActionResult>) {
        if matches!(action, Action::Restore { .. }) {
            self.feed(Input::Restored(component.clone()));
        }

        let has_version = self.node.installed(&component).is_some_and(|slots| slots.active.is_some());
        let may_lift_hold = matches!(action, Action::Restart | Action::Restore { replay: None, .. });
        let asks_for_retry =
            matches!(action, Action::Start | Action::StartAsIs) || (may_lift_hold && !has_version);
        if asks_for_retry && let Some(version) = self.node.awaits_retry(&component) {
            let remark =
                format!("{component} {version} is tried again now: `swell status` shows how it goes");
            // In this order, the component's task gets the command before the trial.
            let (responder, outcome) = oneshot::channel();
            self.components.act(&component, action, responder);
            self.feed(Input::Retry(component));
            tokio::spawn(answer_with_remark(outcome, remark, answer));
        } else {
            self.components.act(&component, action, answer);
        }
    }

    pub(super) fn status(&self) -> AgentStatus {
        let node = self.node.current_status();
        let mut maintenance = self.maintenance.view();
        // The warning of the policy's end goes by this machine's clock.
        if node.clock.wrong.iter().any(|(machine, _)| *machine == node.node) {
            maintenance.warnings.retain(|warning| warning.of != Resource::Policy);
        }
        let mut rollbacks = Vec::new();
        for rollout in &node.rollouts {
            let manifest = find_manifest(&self.node, &rollout.component, rollout.rollout);
            if manifest.is_some_and(|manifest| manifest.rolls_back) {
                rollbacks.push(rollout.rollout);
            }
        }
        AgentStatus {
            version: VERSION.to_owned(),
            pid: std::process::id(),
            started_unix_ms: self.process.started_unix_ms,
            now_unix_ms: unix_ms(),
            node,
            rollbacks,
            services: self.components.views(),
            written: self.retention.changed_slots(),
            components: self.components.list(),
            transfers: self.staging.fetcher.views(),
            swarm: self.uplink.view(self.notices(), self.staging.choices()),
            membership: MembershipView {
                join: self.shared.membership.join_view(),
                busy: self.busy.reason(&self.node),
                imports: self.shared.imports.views(),
                waiting: self.shared.membership.hearing.waiting_count(),
                copies: self.shared.copies.views(),
                backup_unix_s: self.shared.backups.last_success(),
            },
            maintenance,
            history: self.reporting.audit().view(),
            receivers: self.reporting.outputs.notifier.views(),
            hosts: self.fronts.reports(),
            health: FleetHealth { troubles: self.health.exchange.troubles(), ..FleetHealth::default() },
            counters: self.uplink.counters(),
        }
    }

    fn notices(&self) -> Vec<Notice> {
        let mut notices = self.links.link.notices();
        notices.extend(self.device.as_ref().and_then(Device::notice));
        if self.shared.membership.has_role_changed(&self.config) {
            notices.push(self.role_notice());
        }
        notices.extend(self.shared.membership.isolation_notice());
        notices.extend(self.shared.membership.retirement_notice());
        notices.extend(self.links.proxy_notice.clone());
        notices
    }

    fn role_notice(&self) -> Notice {
        let change = if self.shared.membership.is_device { "no longer" } else { "now" };
        let todo = if self.process.is_supervised() {
            "wait a moment: its agent restarts by itself"
        } else {
            "stop its agent with SIGHUP, and start it again"
        };
        Notice {
            kind: NoticeKind::Device,
            node: None,
            what: format!("this machine is {change} a device"),
            todo: todo.to_owned(),
        }
    }

    pub(super) fn observe_machine(&self) -> Observation {
        let observation = Observation::take(
            self.links.peers.own_node(),
            &self.node,
            self.components.statuses(),
            self.maintenance.view(),
            self.shared.schedules.reports(),
            self.fronts.reports(),
            self.reporting.outputs.notifier.views(),
        );
        let copies = OwnCopies {
            views: self.shared.copies.views(),
            sends_backups: self.config.backup.is_some(),
            read_unix_ms: self.shared.copies.own_read_unix_ms.load(std::sync::atomic::Ordering::Relaxed),
        };
        Observation {
            copies,
            findings: [
                self.firewall.findings(),
                self.shared.failovers.findings(),
                self.shared.upgrades.findings(),
            ]
            .concat(),
            watch_findings: self.reporting.watch_findings(),
            backup_trouble: self.shared.backups.trouble(),
            ..observation
        }
    }

    fn machine_details(&self) -> MachineDetails {
        MachineDetails {
            started_unix_ms: self.process.started_unix_ms,
            resources: self.capacity.total().clone(),
            routes: self.links.link.routes(),
            receivers: self.reporting.outputs.notifier.receivers(),
            audit_warning: self.reporting.audit().view().warning(),
            is_journal_failing: self.journal.is_failing(),
            link_notices: self.links.link.notices(),
            backup_unix_s: self.shared.backups.last_success(),
        }
    }
}

type ActionResult = Result<ActionOutcome, ActionError>;

/// Answers a command that has caused a retry. It has succeeded, whatever the component's task says.
async fn answer_with_remark(
    outcome: oneshot::Receiver<ActionResult>,
    remark: String,
    answer: Responder<ActionResult>,
) {
    let what = match outcome.await {
        Ok(Ok(outcome)) => format!("{}; {remark}", outcome.what),
        Ok(Err(ActionError::Failed(why))) => format!("{why}; {remark}"),
        // It has no version to start.
        Ok(Err(_)) | Err(_) => remark,
    };
    respond(answer, Ok(ActionOutcome { what, snapshot: None, snapshot_unix_ms: None }));
}

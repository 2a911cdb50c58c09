//! Prometheus metrics. Protocol counters derive only from events, so every driver of the core exports the same names.
//! Current state is copied from the node's status, and resource usage from the agent's counters.

use std::fmt::Write;
use std::sync::Arc;

use groundswell_api::calls::CopyView;
use groundswell_api::hosts::HostReport;
use groundswell_api::messages::{AuditView, Counters};
use groundswell_api::network::Offence;
use groundswell_api::receivers::ReceiverView;
use groundswell_explain::describe::describe_event;
use groundswell_protocol::measure::condition::Condition;
use groundswell_protocol::node::Event;
use groundswell_protocol::node::status::Status;
use groundswell_protocol::trust::names::ComponentName;
use prometheus_client::encoding::text::encode;
use prometheus_client::registry::Registry;

use super::components::ComponentMetrics;
use super::events::EventMetrics;
use super::lost_pins::PinTracker;
use super::maintenance::MaintenanceMetrics;
use super::measured::MeasuredMetrics;
use super::series::Gauges;
use super::usage::UsageMetrics;
use super::{behind, copies, gates, hosts, outputs};

/// All metrics of an agent. Clones share them.
#[derive(Clone, Default)]
pub struct Metrics {
    groups: Arc<MetricGroups>,
}

#[derive(Default)]
struct MetricGroups {
    registry: Registry,
    events: EventMetrics,
    components: ComponentMetrics,
    measured: MeasuredMetrics,
    maintenance: MaintenanceMetrics,
    copies: Gauges,
    behind: Gauges,
    hosts: Gauges,
    gates: Gauges,
    pins: PinTracker,
    outputs: Gauges,
    usage: UsageMetrics,
}

impl Metrics {
    /// Registers all metrics, at zero.
    pub fn new() -> Self {
        let mut registry = Registry::with_prefix("groundswell");
        let events = EventMetrics::default();
        let usage = UsageMetrics::default();
        let components = ComponentMetrics::default();
        events.register(&mut registry);
        components.register(&mut registry);
        let measured = MeasuredMetrics::registered_in(&mut registry);
        let behind = Gauges::registered_in(&mut registry, &behind::HELP);
        let hosts = Gauges::registered_in(&mut registry, &hosts::HELP);
        let gates = Gauges::registered_in(&mut registry, &gates::HELP);
        let maintenance = MaintenanceMetrics::registered_in(&mut registry);
        let copies = Gauges::registered_in(&mut registry, &copies::HELP);
        let outputs = Gauges::registered_in(&mut registry, &outputs::HELP);
        usage.register(&mut registry);

        let pins = PinTracker::default();
        let groups = MetricGroups {
            registry,
            events,
            components,
            measured,
            maintenance,
            copies,
            behind,
            hosts,
            gates,
            pins,
            outputs,
            usage,
        };
        Self { groups: Arc::new(groups) }
    }

    /// Sets gauges from the status, because events are not replayed after a restart.
    pub fn set_status(&self, status: &Status) {
        self.groups.events.set_versions(status);
        self.groups.components.set(&status.components);
        self.groups.measured.set(status);
        self.groups.behind.replace(behind::series(status));
        self.groups.gates.replace(gates::series(status));
        self.groups.pins.set(status);
    }

    /// Sets the part of [`Self::set_status`] that changes with every measurement.
    pub fn set_conditions<'a>(&self, conditions: impl Iterator<Item = (&'a ComponentName, Condition)>) {
        self.groups.measured.set_conditions(conditions);
    }

    pub fn set_hosts(&self, hosts: &[HostReport]) {
        self.groups.hosts.replace(hosts::series(hosts));
    }

    pub fn set_copies(&self, views: &[CopyView]) {
        self.groups.copies.replace(copies::series(views));
    }

    pub fn maintenance(&self) -> &MaintenanceMetrics {
        &self.groups.maintenance
    }

    pub fn set_outputs(&self, history: &AuditView, receivers: &[ReceiverView]) {
        self.groups.outputs.replace(outputs::series(history, receivers));
    }

    /// Counts an event. If that overwrites a pin by accident, it also warns in the log.
    pub fn observe(&self, event: &Event) {
        self.groups.events.observe(event);
        if let Event::Pinned { pin } = event
            && let Some(pin) = self.groups.pins.record(pin)
        {
            self.groups.events.count_lost_pin();
            let lost = describe_event(&Event::Pinned { pin });
            tracing::warn!(target: "groundswell", "Two operators pinned at once, and this pin was replaced; set it again if it is needed. {lost}");
        }
    }

    pub fn set_counters(&self, counters: &Counters) {
        self.groups.usage.set(counters);
    }

    /// Copies the counts of piece protocol violations.
    pub fn set_offences(&self, count_of: impl Fn(Offence) -> u64) {
        self.groups.usage.set_offences(count_of);
    }

    /// Returns all metrics as OpenMetrics text.
    pub fn render(&self) -> String {
        let mut text = String::new();
        if let Err(error) = encode(&mut text, &self.groups.registry) {
            // Writing to memory does not fail; a metric that cannot be written would be our mistake.
            text.clear();
            let _ = writeln!(text, "# the metrics cannot be written: {error}\n# EOF");
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use groundswell_protocol::digest::Digest;
    use groundswell_protocol::facts::health::HealthNumbers;
    use groundswell_protocol::facts::{Failure, RolloutId, VoteState};
    use groundswell_protocol::identity::PublicKey;
    use groundswell_release::sample;

    use super::*;

    fn vote(state: VoteState) -> Event {
        Event::Vote {
            rollout: RolloutId(Digest([1; 32])),
            node: PublicKey([2; 32]),
            state,
            attempt: 1,
            numbers: HealthNumbers::default(),
            note: "a \"quoted\" note\nwith lines".into(),
        }
    }

    #[test]
    fn events_and_counters_are_rendered_with_the_groundswell_prefix() {
        let metrics = Metrics::new();
        metrics.observe(&vote(VoteState::Healthy));
        metrics.observe(&vote(VoteState::Healthy));
        metrics.observe(&vote(VoteState::Failed(Failure::Recovered)));
        metrics.observe(&Event::Census { version: 3, members: 12 });
        let counters =
            Counters { uploaded_bytes: 7, resident_bytes: 9, cpu_ms: 1_500, ..Counters::default() };
        metrics.set_counters(&counters);
        metrics.set_counters(&Counters { uploaded_bytes: 5, links_refused: 2, ..counters });
        let text = metrics.render();
        for line in [
            "groundswell_votes_total{case=\"healthy\"} 2",
            "groundswell_votes_total{case=\"failed_recovered\"} 1",
            "groundswell_census_members 12",
            "groundswell_uploaded_bytes_total 7",
            "groundswell_links_refused_total 2",
            "groundswell_resident_bytes 9",
            "groundswell_cpu_seconds_total 1.5",
            "# HELP groundswell_openings Times that more ranks were opened.",
        ] {
            assert!(text.lines().any(|it| it == line), "no line {line:?} in\n{text}");
        }
        assert!(text.ends_with("# EOF\n"));
    }

    #[test]
    fn status_sets_gauges_and_removes_the_old_version() {
        let metrics = Metrics::new();
        let mut status = sample::status(Vec::new());
        status.components = vec![sample::component("web", "1.0")];
        metrics.set_status(&status);
        status.components = vec![sample::component("web", "1.1")];
        metrics.set_status(&status);
        let text = metrics.render();
        for line in [
            "groundswell_policy_version 1",
            "groundswell_census_members 12",
            "groundswell_component_info{component=\"web\",version=\"1.1\"} 1",
            "groundswell_component_healthy{component=\"web\"} 1",
            "groundswell_component_on_trial{component=\"web\"} 0",
        ] {
            assert!(text.lines().any(|it| it == line), "no line {line:?} in\n{text}");
        }
        assert!(!text.contains("version=\"1.0\""), "{text}");
    }

    #[test]
    fn every_metric_has_the_groundswell_prefix() {
        let text = Metrics::new().render();
        for line in text.lines().filter(|line| *line != "# EOF") {
            let name = line.trim_start_matches("# HELP ").trim_start_matches("# TYPE ");
            assert!(name.starts_with("groundswell_"), "{line}");
        }
    }
}

//! The file `versions.json` of an incident: the releases before and after, what differs, and who runs what now.

use std::collections::BTreeMap;
use std::io;

use groundswell_api::diff::DiffRequest;
use groundswell_api::rollouts::RolloutRecord;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_web::feed::Snapshot;
use serde_json::{Value, json};

use super::archive::Archive;
use crate::daemon::Daemon;

pub(super) fn add(
    archive: &mut Archive,
    record: &RolloutRecord,
    snapshot: &Snapshot,
    daemon: &Daemon,
) -> io::Result<()> {
    let previous = previous_release(snapshot, record);
    let mut changes = Value::Null;
    if let Some(previous) = previous {
        // `stat` names the files that differ, and leaves out their content, which may hold secrets.
        let request = DiffRequest {
            from: previous.version.clone(),
            to: record.version.clone(),
            path: String::new(),
            stat: true,
        };
        changes = match daemon.run(async |client| client.diff(&record.component, &request).await) {
            Ok(compared) => json!(compared.diff),
            Err(error) => {
                let todo = "compare the two build directories, or ask an agent that has both";
                archive.note_missing(format!(
                    "the files that differ: this agent no longer has both versions; {todo}"
                ));
                json!({ "not_known": error.why })
            }
        };
    }

    let versions = json!({
        "before": previous.map(describe),
        "after": describe(record),
        "changes": changes,
        "running_now": machines_by_version(snapshot, &record.component),
    });
    archive.add_json("versions.json", &versions)
}

/// Returns the release that machines ran before this one.
pub(super) fn previous_release<'a>(
    snapshot: &'a Snapshot,
    record: &RolloutRecord,
) -> Option<&'a RolloutRecord> {
    let done = snapshot.records.iter().filter(|other| other.ending == Some(Ending::Done));
    let earlier = done.filter(|other| other.component == record.component && other.order < record.order);
    earlier.max_by_key(|other| other.order)
}

fn describe(record: &RolloutRecord) -> Value {
    json!({
        "version": record.version,
        "rollout": record.rollout,
        "order": record.order,
        "signed_by": record.signed_by,
        "note": record.note,
    })
}

/// Returns the short ids of the machines that have each version of the component.
fn machines_by_version<'a>(
    snapshot: &'a Snapshot,
    component: &ComponentName,
) -> BTreeMap<&'a str, Vec<String>> {
    let versions = versions_by_rollout(snapshot, component);
    let mut machines: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for member in &snapshot.agent.node.members {
        for installed in &member.installed {
            if let Some(version) = versions.get(&installed.rollout) {
                machines.entry(version).or_default().push(member.enrolment.node.short());
            }
        }
    }
    machines
}

/// Collects the component's versions from the agent's records, its own slots and the rollouts that it tracks.
fn versions_by_rollout<'a>(
    snapshot: &'a Snapshot,
    component: &ComponentName,
) -> BTreeMap<RolloutId, &'a str> {
    let status = &snapshot.agent.node;
    let mut versions = BTreeMap::new();
    for record in snapshot.records.iter().filter(|record| record.component == *component) {
        versions.insert(record.rollout, record.version.as_str());
    }
    for local in status.components.iter().filter(|local| local.component == *component) {
        let slots = &local.installed;
        for slot in [&slots.active, &slots.previous, &slots.anchor, &slots.trial].into_iter().flatten() {
            versions.insert(slot.rollout, slot.version.as_str());
        }
    }
    for rollout in status.rollouts.iter().filter(|rollout| rollout.component == *component) {
        versions.insert(rollout.rollout, rollout.version.as_str());
    }
    versions
}

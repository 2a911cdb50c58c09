//! Finds the state of this machine that has no recent copy anywhere else.

use std::time::Duration;

use groundswell_api::calls::CopyView;
use groundswell_api::components::ComponentState;
use groundswell_api::output::without_output;
use groundswell_api::reports::TroubleKind;
use groundswell_protocol::identity::NodeId;
use groundswell_units::formatting::roughly;

use super::Observation;
use super::symptoms::Symptom;

/// How long a copy may take to be made and sent. One that an agent finds missing at its start gets this time too.
const SENDING_S: u64 = 5 * 60;
/// Until a restore has a copy, the loss of its machine may undo it. The status says so before the command gives up.
const RESTORE_SAVING_S: u64 = 20;
/// How old a copy without a schedule may be. It leaves time for a daily job.
const UNSCHEDULED_AGE_MAX_S: u64 = 26 * 3_600;

/// How the copies of this machine's state fare.
#[derive(Default)]
pub(crate) struct OwnCopies {
    pub(crate) views: Vec<CopyView>,
    /// This machine sends the fleet's backup away. If that fails, it is a trouble of its own.
    pub(crate) sends_backups: bool,
    /// When `swell fleet backup` last read a copy that this machine holds for itself, since the agent's start.
    pub(crate) read_unix_ms: u64,
}

pub(super) fn find(observation: &Observation) -> Vec<Symptom> {
    let copies = &observation.copies;
    let now_ms = observation.unix_ms;
    let is_backed_up = copies.sends_backups || age_s(copies.read_unix_ms, now_ms) < UNSCHEDULED_AGE_MAX_S;
    let useless_holder = if is_backed_up { None } else { Some(observation.node) };

    let mut found = Vec::new();
    for view in &copies.views {
        let Some(observed) = observation.component(&view.component) else { continue };
        // What is stopped gets no snapshots, and needs attention already.
        if matches!(observed.view.state, ComponentState::Empty | ComponentState::Stopped)
            || observed.held.is_some()
        {
            continue;
        }
        if let Some(lacks) = &view.lacks {
            let why = format!("its copies lack {lacks}");
            found.push(Symptom::of_component(TroubleKind::Uncopied, &view.component, &why));
            continue;
        }
        if let Some(left) = view.unsaved {
            let mut why = format!("its data was restored or moved, and {left} yet");
            if let Some(problem) = &view.problem {
                why += &format!(": {}", without_output(problem));
            }
            let symptom = Symptom::of_component(TroubleKind::Uncopied, &view.component, &why);
            found.push(Symptom { patience_s: RESTORE_SAVING_S, ..symptom });
            continue;
        }
        if let Some(why) = judge(view, observed.snapshot_interval, useless_holder, now_ms) {
            let component = Some(view.component.clone());
            found.push(Symptom {
                kind: TroubleKind::Uncopied,
                component,
                why,
                patience_s: SENDING_S,
                lasted_ms: 0,
            });
        }
    }
    found
}

fn age_s(then_ms: u64, now_ms: u64) -> u64 {
    now_ms.saturating_sub(then_ms) / 1_000
}

/// Says what is wrong with one component's copies, and what mends it.
fn judge(
    view: &CopyView,
    interval: Option<Duration>,
    useless_holder: Option<NodeId>,
    now_ms: u64,
) -> Option<String> {
    // A single snapshot may be skipped.
    let age_max_s = interval
        .map_or(UNSCHEDULED_AGE_MAX_S, |interval| interval.as_secs().saturating_mul(2).max(SENDING_S));
    let made_ms = if view.holders.is_empty() { None } else { view.unix_ms };
    let finding = match made_ms {
        None => "no other machine has a copy".to_owned(),
        Some(made_ms) if age_s(made_ms, now_ms) > age_max_s => {
            format!("its newest copy is over {} old", roughly(age_max_s))
        }
        Some(_) if view.holders.iter().all(|holder| Some(*holder) == useless_holder) => {
            let todo =
                "add a second machine, set [backup] in its agent.toml, or run `swell fleet backup` regularly";
            return Some(format!("its only copy is on the same machine: {todo}"));
        }
        Some(_) => return None,
    };

    if interval.is_none() && !view.is_failing {
        let todo = "`swell deploy --force` gives it one, unless `every` in [state] turns that off";
        return Some(format!("{finding}, since its release has no schedule for snapshots: {todo}"));
    }
    Some(match &view.problem {
        Some(problem) => format!("{finding}: {}", without_output(problem)),
        None => finding,
    })
}

#[cfg(test)]
mod tests {
    use groundswell_protocol::identity::PublicKey;
    use groundswell_protocol::trust::names::ComponentName;

    use super::*;

    const OWN: NodeId = PublicKey([1; 32]);
    const OTHER: NodeId = PublicKey([2; 32]);
    const USUAL: Option<Duration> = Some(Duration::from_secs(300));
    const MINUTE_MS: u64 = 60_000;

    fn held_by(holders: &[NodeId]) -> CopyView {
        let component = ComponentName::new("db").unwrap();
        CopyView { unix_ms: Some(0), holders: holders.to_vec(), ..CopyView::new(component) }
    }

    #[test]
    fn one_skipped_snapshot_is_no_trouble_and_more_are_explained() {
        let view = CopyView { problem: Some("the disk is full".to_owned()), ..held_by(&[OTHER]) };
        assert_eq!(judge(&view, USUAL, Some(OWN), 9 * MINUTE_MS), None);
        assert!(judge(&view, USUAL, Some(OWN), 11 * MINUTE_MS).unwrap().ends_with("the disk is full"));
    }

    #[test]
    fn a_copy_on_the_same_machine_counts_only_with_a_backup() {
        assert!(judge(&held_by(&[OWN]), USUAL, Some(OWN), 0).unwrap().contains("second machine"));
        assert_eq!(judge(&held_by(&[OWN]), USUAL, None, 0), None);
        assert!(judge(&held_by(&[]), USUAL, None, 0).is_some());
    }

    #[test]
    fn a_release_without_a_schedule_is_to_be_deployed_again() {
        assert_eq!(judge(&held_by(&[OTHER]), None, None, 60 * MINUTE_MS), None);
        assert!(judge(&held_by(&[]), None, None, 0).unwrap().contains("swell deploy"));
    }
}

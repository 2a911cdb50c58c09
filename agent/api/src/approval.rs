//! Decides which ring an approval is for, and for which parts of a bundle it must be signed.
//!
//! A *ring* is a group of machines in a rollout's plan, such as staging. A *bundle* is several releases, its parts, that
//! roll out together.

use groundswell_protocol::node::status::gates::{RingState, RingStatus};
use groundswell_protocol::node::status::{RolloutStatus, Status};
use groundswell_protocol::trust::command::Instruction;
use groundswell_release::nearest::nearest;
use groundswell_release::problem::Problem;

use crate::rollouts::lacks_approval;

/// Returns all parts of the rollout's bundle in order, or the rollout alone.
pub fn parts<'a>(status: &'a Status, rollout: &'a RolloutStatus) -> Result<Vec<&'a RolloutStatus>, Problem> {
    if rollout.gates.bundle.is_empty() {
        return Ok(vec![rollout]);
    }
    let mut parts = Vec::new();
    for part in &rollout.gates.bundle {
        let known = status.rollouts.iter().find(|other| Some(other.rollout) == part.rollout);
        parts.push(known.ok_or_else(|| {
            Problem::not_found(
                cannot_approve(rollout),
                format!("its bundle has a release of {} that this agent does not know", part.component),
                "publish the whole bundle, or wait until it has arrived here",
            )
        })?);
    }
    Ok(parts)
}

fn cannot_approve(rollout: &RolloutStatus) -> String {
    format!("cannot approve {} {}", rollout.component, rollout.version)
}

/// Returns the position of the ring to approve: the one `named`, or else the next that lacks an approval. `parts` are
/// those of `rollout`.
pub fn choose_ring(
    rollout: &RolloutStatus,
    parts: &[&RolloutStatus],
    named: Option<&str>,
) -> Result<usize, Problem> {
    let rings = BundleRings { rollout, parts };
    if rings.first_where(|ring| ring.plan.approve).is_none() {
        return Err(rings.refusal("its plan asks for no approval", rings.explain_hint()));
    }
    match named {
        Some(name) => rings.choose_named(name.trim()),
        None => rings.choose_next(),
    }
}

/// A rollout's rings, whose state may differ between the parts of its bundle.
struct BundleRings<'a> {
    rollout: &'a RolloutStatus,
    parts: &'a [&'a RolloutStatus],
}

impl BundleRings<'_> {
    fn choose_next(&self) -> Result<usize, Problem> {
        let Some(next) = self.first_where(lacks_approval) else {
            let why = "every environment that needs an approval has one, or is open already";
            return Err(self.refusal(why, self.explain_hint()));
        };

        // Otherwise a command that is repeated would approve one ring after the other.
        if let Some(earlier) = self.first_where(is_gated_and_unfinished)
            && earlier < next
        {
            return Err(self.refusal(
                format!("environment {} is approved already, and is not complete yet", self.name(earlier)),
                format!("wait for it, or approve the next in advance with --ring {}", self.name(next)),
            ));
        }
        Ok(next)
    }

    fn choose_named(&self, named: &str) -> Result<usize, Problem> {
        let index = find_ring(self.rollout, named)?;
        let name = self.name(index);
        let next = self.first_where(lacks_approval);
        if let Some(next) = next
            && next < index
        {
            let earlier = self.name(next);
            return Err(self.refusal(
                format!(
                    "environment {earlier} comes before {name} and is not approved; an approval covers all earlier \
                    environments"
                ),
                format!("approve that first, with --ring {earlier}"),
            ));
        }

        // It may be approved again, so that a script can run twice.
        let is_approved = self.in_any_part(index, |ring| ring.plan.approve && ring.approved);
        if is_approved || next == Some(index) {
            return Ok(index);
        }

        let todo = match next {
            Some(next) => format!("the next that does is {}", self.name(next)),
            None => self.explain_hint(),
        };
        Err(self.refusal(format!("environment {name} waits for no approval"), todo))
    }

    /// Returns the position of the first ring that meets the condition in any part.
    fn first_where(&self, condition: fn(&RingStatus) -> bool) -> Option<usize> {
        (0..self.rollout.gates.rings.len()).find(|index| self.in_any_part(*index, condition))
    }

    fn in_any_part(&self, index: usize, condition: fn(&RingStatus) -> bool) -> bool {
        self.parts.iter().any(|part| part.gates.rings.get(index).is_some_and(condition))
    }

    fn name(&self, index: usize) -> &str {
        &self.rollout.gates.rings[index].plan.name
    }

    fn refusal(&self, why: impl Into<String>, todo: String) -> Problem {
        Problem::refused(cannot_approve(self.rollout), why.into(), todo)
    }

    fn explain_hint(&self) -> String {
        format!("`swell rollout explain {}` says what it waits for", self.rollout.component)
    }
}

/// Whether the ring's plan asks for an approval, and its machines have yet to finish.
fn is_gated_and_unfinished(ring: &RingStatus) -> bool {
    let has_machines = ring.first < ring.end;
    ring.plan.approve && has_machines && matches!(ring.state, RingState::Waiting | RingState::Open)
}

/// Returns the position of a ring. Case matters only between names that differ in nothing else.
fn find_ring(rollout: &RolloutStatus, named: &str) -> Result<usize, Problem> {
    let names: Vec<&str> = rollout.gates.rings.iter().map(|ring| ring.plan.name.as_str()).collect();
    let exact = names.iter().position(|name| *name == named);
    let in_any_case = names.iter().position(|name| name.eq_ignore_ascii_case(named));
    if let Some(index) = exact.or(in_any_case) {
        return Ok(index);
    }

    let why = format!("its plan has no environment {named:?}, but {}", names.join(", "));
    let todo = match nearest(named, &names) {
        Some(near) => format!("did you mean `{near}`?"),
        None => "name one of those".to_owned(),
    };
    Err(Problem::not_found(cannot_approve(rollout), why, todo))
}

/// Returns the instruction that approves the ring at this position, and those before it.
pub fn instruction(index: usize) -> Instruction {
    Instruction::Approve(u32::try_from(index).unwrap_or(u32::MAX))
}

#[cfg(test)]
mod tests {

    use groundswell_release::sample::{self, ring};

    use super::*;

    fn choose(rollout: &RolloutStatus, named: Option<&str>) -> Result<usize, Problem> {
        choose_ring(rollout, &[rollout], named)
    }

    #[test]
    fn rings_are_approved_in_order_and_a_repeated_command_goes_no_further() {
        let mut web = sample::rollout("web", 1);
        assert!(choose(&web, None).unwrap_err().why.contains("asks for no approval"));
        web.gates.rings =
            vec![ring("dev", 0, 1), ring("empty", 1, 1), ring("staging", 1, 3), ring("production", 3, 12)];
        assert_eq!((choose(&web, None), choose(&web, Some(" Staging"))), (Ok(2), Ok(2)));
        assert!(
            choose(&web, Some("production")).unwrap_err().why.contains("staging comes before production")
        );
        assert!(choose(&web, Some("dev")).unwrap_err().why.contains("waits for no approval"));
        assert!(choose(&web, Some("stagin")).unwrap_err().todo.contains("did you mean `staging`"));
        web.gates.rings[2].approved = true;
        assert!(choose(&web, None).unwrap_err().todo.contains("in advance with --ring production"));
        assert_eq!((choose(&web, Some("staging")), choose(&web, Some("production"))), (Ok(2), Ok(3)));
        web.gates.rings[2].state = RingState::Complete;
        assert_eq!(choose(&web, None), Ok(3));
        web.gates.rings[3].state = RingState::Open;
        assert!(choose(&web, None).unwrap_err().why.contains("open already"));
    }

    #[test]
    fn a_bundle_is_approved_while_any_part_lacks_it() {
        let mut db = sample::rollout("db", 1);
        let mut web = sample::rollout("web", 1);
        db.gates.rings = vec![ring("production", 0, 12)];
        web.gates.rings = db.gates.rings.clone();
        db.gates.rings[0].approved = true;
        assert_eq!(choose_ring(&db, &[&db, &web], None), Ok(0));
    }
}

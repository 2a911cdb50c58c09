//! Decides which ring an approval is for, and for which parts of a bundle it must be signed.

use groundswell_protocol::facts::SignedFact;
use groundswell_protocol::node::status::gates::{RingState, RingStatus};
use groundswell_protocol::node::status::{RolloutStatus, Status};
use groundswell_protocol::trust::command::Instruction;
use groundswell_release::keys::Signer;
use groundswell_release::nearest::nearest;
use groundswell_release::problem::Problem;

use crate::command::CommandTarget;
use crate::rollouts::lacks_approval;

/// All parts of the rollout's bundle in order, or the rollout alone.
pub fn parts<'a>(status: &'a Status, rollout: &'a RolloutStatus) -> Result<Vec<&'a RolloutStatus>, Problem> {
    if rollout.gates.bundle.is_empty() {
        return Ok(vec![rollout]);
    }
    let mut parts = Vec::new();
    for part in &rollout.gates.bundle {
        let known = status.rollouts.iter().find(|other| Some(other.rollout) == part.rollout);
        parts.push(known.ok_or_else(|| {
            Problem::not_found(
                failure(rollout),
                format!("its bundle has a release of {} that this agent does not know", part.component),
                "publish the whole bundle, or wait until it has arrived here",
            )
        })?);
    }
    Ok(parts)
}

fn failure(rollout: &RolloutStatus) -> String {
    format!("cannot approve {} {}", rollout.component, rollout.version)
}

/// The position of the ring to approve: the one `named`, else the next that lacks an approval. `parts` are those of
/// `rollout`. A named ring may be approved already, so that a script can run twice.
pub fn choose_ring(
    rollout: &RolloutStatus,
    parts: &[&RolloutStatus],
    named: Option<&str>,
) -> Result<usize, Problem> {
    let rings = &rollout.gates.rings;
    let what = failure(rollout);
    let in_any_part = |index: usize, holds: fn(&RingStatus) -> bool| {
        parts.iter().any(|part| part.gates.rings.get(index).is_some_and(holds))
    };
    let explain = format!("`swell rollout explain {}` says what it waits for", rollout.component);
    if !(0..rings.len()).any(|index| in_any_part(index, |ring| ring.plan.approve)) {
        return Err(Problem::refused(what, "its plan asks for no approval", explain));
    }
    let next = (0..rings.len()).find(|index| in_any_part(*index, lacks_approval));
    let Some(named) = named else {
        let why = "every ring that needs an approval has one, or is open already";
        let next = next.ok_or_else(|| Problem::refused(&what, why, explain))?;
        // Otherwise a command that is repeated would approve one ring after the other.
        let is_unfinished = |ring: &RingStatus| {
            ring.plan.approve
                && ring.first < ring.end
                && matches!(ring.state, RingState::Waiting | RingState::Open)
        };
        return match (0..next).find(|index| in_any_part(*index, is_unfinished)) {
            None => Ok(next),
            Some(earlier) => Err(Problem::refused(
                what,
                format!("ring {} is approved already, and is not complete yet", rings[earlier].plan.name),
                format!("wait for it, or approve the next in advance with --ring {}", rings[next].plan.name),
            )),
        };
    };
    let index = position(rings, named.trim(), &what)?;
    let name = &rings[index].plan.name;
    match next {
        Some(next) if next < index => Err(Problem::refused(
            what,
            format!(
                "ring {} comes before {name} and is not approved; an approval covers all earlier rings",
                rings[next].plan.name
            ),
            format!("approve that first, with --ring {}", rings[next].plan.name),
        )),
        _ if in_any_part(index, |ring| lacks_approval(ring) || ring.plan.approve && ring.approved) => {
            Ok(index)
        }
        _ => {
            let todo =
                next.map_or(explain, |next| format!("the next that does is {}", rings[next].plan.name));
            Err(Problem::refused(what, format!("ring {name} waits for no approval"), todo))
        }
    }
}

fn position(rings: &[RingStatus], named: &str, what: &str) -> Result<usize, Problem> {
    let names: Vec<&str> = rings.iter().map(|ring| ring.plan.name.as_str()).collect();
    let exact = names.iter().position(|name| *name == named);
    exact.or_else(|| names.iter().position(|name| name.eq_ignore_ascii_case(named))).ok_or_else(|| {
        let why = format!("its plan has no ring {named:?}, but {}", names.join(", "));
        let todo = nearest(named, &names).map(|near| format!("did you mean `{near}`?"));
        Problem::not_found(what, why, todo.unwrap_or_else(|| "name one of those".to_owned()))
    })
}

/// Approves the ring at this position, and those before it.
pub fn instruction(index: usize) -> Instruction {
    Instruction::Approve(u32::try_from(index).unwrap_or(u32::MAX))
}

/// Signs the approval for each part.
pub fn sign<S: Signer>(
    parts: &[CommandTarget],
    index: usize,
    note: &str,
    keys: &[S],
) -> Result<Vec<SignedFact>, Problem> {
    let sign = |part: &CommandTarget| {
        let (policy, signers) = part.signers(keys)?;
        part.sign(instruction(index), note, policy, &signers)
    };
    parts.iter().map(sign).collect()
}

#[cfg(test)]
mod tests {

    use groundswell_release::sample::{self, ring};

    use super::*;

    fn choose(rollout: &RolloutStatus, named: Option<&str>) -> Result<usize, String> {
        choose_ring(rollout, &[rollout], named)
            .map_err(|problem| format!("{}; {}", problem.why, problem.todo))
    }

    #[test]
    fn rings_are_approved_in_order_and_a_repeated_command_goes_no_further() {
        let mut web = sample::rollout("web", 1);
        assert!(choose(&web, None).unwrap_err().contains("asks for no approval"));
        web.gates.rings =
            vec![ring("dev", 0, 1), ring("empty", 1, 1), ring("staging", 1, 3), ring("production", 3, 12)];
        assert_eq!((choose(&web, None), choose(&web, Some(" Staging"))), (Ok(2), Ok(2)));
        assert!(choose(&web, Some("production")).unwrap_err().contains("staging comes before production"));
        assert!(choose(&web, Some("dev")).unwrap_err().contains("waits for no approval"));
        assert!(choose(&web, Some("stagin")).unwrap_err().contains("did you mean `staging`"));
        web.gates.rings[2].approved = true;
        assert!(choose(&web, None).unwrap_err().contains("in advance with --ring production"));
        assert_eq!((choose(&web, Some("staging")), choose(&web, Some("production"))), (Ok(2), Ok(3)));
        web.gates.rings[2].state = RingState::Complete;
        assert_eq!(choose(&web, None), Ok(3));
        web.gates.rings[3].state = RingState::Open;
        assert!(choose(&web, None).unwrap_err().contains("open already"));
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

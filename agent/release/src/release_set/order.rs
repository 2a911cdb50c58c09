//! Decides in which order the parts of a bundle go live. An order is a list of indexes into the given releases.

use groundswell_protocol::trust::manifest::{ComponentKind, Manifest};

use super::CANNOT_COMBINE;
use crate::dependencies::{Dependency, KnownRelease, Standing};
use crate::directory::ReleaseDirectory;
use crate::problem::Problem;

/// Puts settings that another part reads first, since they take effect with that part.
pub(super) fn settings_first(given: &[ReleaseDirectory]) -> Vec<usize> {
    let is_read_settings = |part: &Manifest| {
        part.kind == ComponentKind::Config
            && given.iter().any(|reader| reader.manifest().uses.contains(&part.component))
    };
    let mut order: Vec<usize> = (0..given.len()).collect();
    order.sort_by_key(|index| !is_read_settings(given[*index].manifest()));
    order
}

/// One part's dependency on another.
struct Edge<'a> {
    from: usize,
    to: usize,
    dependency: Dependency<'a>,
    /// Whether the order may ignore it: it is a requirement that an earlier release of that component can meet.
    may_yield: bool,
}

/// Puts each part after those that it depends on, and otherwise keeps the given order. Adds a note when a part goes
/// before one that was given earlier and depends on it.
pub(super) fn order_by_needs(
    given: &[ReleaseDirectory],
    notes: &mut Vec<String>,
) -> Result<Vec<usize>, Problem> {
    let parts: Vec<_> =
        given.iter().map(|release| KnownRelease::of(release.manifest(), Standing::Checked)).collect();
    // Both lists shrink as parts are placed, so `edges` holds only those between pending parts.
    let mut edges = edges_between(&parts)?;
    let mut pending: Vec<usize> = (0..parts.len()).collect();

    let mut order = Vec::new();
    while !pending.is_empty() {
        let Some(next) = choose_next(&pending, &edges) else {
            return Err(cycle_problem(&parts, &edges, pending[0]));
        };
        if let Some(edge) = edges.iter().find(|edge| edge.to == next && edge.from < next) {
            notes
                .push(format!("{} goes before {}, which {}", parts[next], parts[edge.from], edge.dependency));
        }

        order.push(next);
        pending.retain(|part| *part != next);
        edges.retain(|edge| edge.from != next && edge.to != next);
    }
    Ok(order)
}

/// Lists the parts' dependencies on each other. Fails if a part is too old for one that depends on it.
fn edges_between(parts: &[KnownRelease]) -> Result<Vec<Edge<'_>>, Problem> {
    let mut edges = Vec::new();
    for (from, part) in parts.iter().enumerate() {
        for dependency in part.dependencies() {
            let Some(to) = parts.iter().position(|other| other.component == *dependency.component()) else {
                continue;
            };
            let other = &parts[to];
            if !dependency.is_met_by(other) {
                let why = format!(
                    "{part} {dependency}, and the bundle has {other} with sequence {}",
                    other.order.sequence
                );
                return Err(Problem::refused(CANNOT_COMBINE, why, "name a later release of that component"));
            }
            let may_yield =
                matches!(dependency, Dependency::Done(_)) && !dependency.excludes_earlier_than(other);
            edges.push(Edge { from, to, dependency, may_yield });
        }
    }
    Ok(edges)
}

/// Returns the first part that depends on no pending one, or else the first whose dependencies may all yield.
fn choose_next(pending: &[usize], edges: &[Edge<'_>]) -> Option<usize> {
    let independent = pending.iter().copied().find(|part| edges.iter().all(|edge| edge.from != *part));
    independent.or_else(|| pending.iter().copied().find(|part| blocking_edge(edges, *part).is_none()))
}

fn blocking_edge<'a>(edges: &'a [Edge<'a>], part: usize) -> Option<&'a Edge<'a>> {
    edges.iter().find(|edge| edge.from == part && !edge.may_yield)
}

/// Follows the blocking edges from the part `start` until one repeats, and describes that cycle.
fn cycle_problem(parts: &[KnownRelease], edges: &[Edge<'_>], start: usize) -> Problem {
    let mut path: Vec<&Edge<'_>> = Vec::new();
    let mut current = start;
    while let Some(edge) = blocking_edge(edges, current) {
        if let Some(cycle_start) = path.iter().position(|earlier| earlier.from == edge.from) {
            path.drain(..cycle_start);
            break;
        }
        path.push(edge);
        current = edge.to;
    }

    let steps: Vec<String> =
        path.iter().map(|edge| format!("{} {}", parts[edge.from], edge.dependency)).collect();
    let why = format!("none of these parts can go first: {}", steps.join("; "));
    Problem::refused(CANNOT_COMBINE, why, "take one of these out and build that part again")
}

//! Finds out before a release goes out whether it would wait for ever, or break what another one needs.

#[cfg(test)]
mod tests;

use std::fmt;
use std::path::PathBuf;

use groundswell_protocol::digest::Digest;
use groundswell_protocol::trust::manifest::{ComponentKind, Manifest, ReleaseOrder, Requirement, Select};
use groundswell_protocol::trust::names::ComponentName;

use crate::definition::{Need, find_cycle, needs_of};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Standing {
    Done,
    UnderWay,
    /// A release directory. The fleet does not have it, or was not asked.
    Local(PathBuf),
    /// The release in question, or a part of that bundle.
    Checked,
}

#[derive(Clone, Debug)]
pub struct KnownRelease {
    pub component: ComponentName,
    pub kind: ComponentKind,
    pub version: String,
    pub order: ReleaseOrder,
    pub select: Select,
    pub requires: Vec<Requirement>,
    pub needs: Vec<Need>,
    pub bundle: Option<Digest>,
    pub standing: Standing,
}

/// Something that a release waits for.
#[derive(Clone, Copy, Debug)]
pub enum Dependency<'a> {
    Done(&'a Requirement),
    OnMachine(&'a Need),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    pub why: String,
    pub todo: &'static str,
    /// The release cannot complete as things stand.
    pub is_fatal: bool,
    /// What the release needs is built, and only has to be published too.
    pub needs_unpublished: bool,
}

impl KnownRelease {
    pub fn of(manifest: &Manifest, standing: Standing) -> Self {
        Self {
            component: manifest.component.clone(),
            kind: manifest.kind,
            version: manifest.version.clone(),
            order: manifest.order,
            select: manifest.select.clone(),
            requires: manifest.requires.clone(),
            needs: needs_of(manifest),
            bundle: manifest.bundle.as_ref().map(|bundle| bundle.id),
            standing,
        }
    }

    pub fn dependencies(&self) -> impl Iterator<Item = Dependency<'_>> {
        self.requires.iter().map(Dependency::Done).chain(self.needs.iter().map(Dependency::OnMachine))
    }

    fn goes_with(&self, other: &Self) -> bool {
        std::ptr::eq(self, other) || self.bundle.is_some() && self.bundle == other.bundle
    }

    /// Tells it from other releases, and says where it is.
    fn described(&self) -> String {
        let place = match &self.standing {
            Standing::Done => ", done".to_owned(),
            Standing::UnderWay => ", under way".to_owned(),
            Standing::Local(path) => format!(", in {}", path.display()),
            Standing::Checked => String::new(),
        };
        format!("{self} (sequence {}{place})", self.order.sequence)
    }
}

impl<'a> Dependency<'a> {
    pub fn component(self) -> &'a ComponentName {
        match self {
            Self::Done(required) => &required.component,
            Self::OnMachine(need) => &need.component,
        }
    }

    pub fn is_met_by(self, release: &KnownRelease) -> bool {
        *self.component() == release.component
            && match self {
                Self::Done(required) => release.order.sequence >= required.min_sequence,
                Self::OnMachine(need) => need.accepts(&release.version),
            }
    }

    /// Whether no earlier release can meet it.
    pub(crate) fn names(self, release: &KnownRelease) -> bool {
        match self {
            Self::Done(required) => required.min_sequence == release.order.sequence,
            Self::OnMachine(need) => {
                let same = Need { min_version: Some(release.version.clone()), ..need.clone() };
                need.min_version.as_ref().is_some_and(|least| same.accepts(least))
            }
        }
    }

    fn is_optional(self) -> bool {
        matches!(self, Self::OnMachine(need) if need.optional)
    }
}

impl fmt::Display for KnownRelease {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.component, self.version)
    }
}

impl fmt::Display for Dependency<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Done(Requirement { component, min_sequence }) => {
                write!(f, "requires {component} with sequence {min_sequence} or later to be done")
            }
            Self::OnMachine(Need { component, min_version, optional }) => {
                let least =
                    min_version.as_ref().map(|least| format!(" {least} or later")).unwrap_or_default();
                let place = if *optional { "where it is installed" } else { "on the machine" };
                write!(f, "needs {component}{least} {place}")
            }
        }
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}; {}", self.why, self.todo)
    }
}

const PUBLISH_BOTH: &str = "publish that too, or make one release of both with `swell release bundle`";
const BREAK_CYCLE: &str = "take one of these out and build that release again";

/// Checks the releases that are [`Standing::Checked`], which come in the order in which they go live. `knows_fleet`
/// says that `known` has all that is done or under way of the components that they depend on.
pub fn check(known: &[KnownRelease], knows_fleet: bool) -> Vec<Finding> {
    let checked = || known.iter().filter(|one| one.standing == Standing::Checked);
    let cycle = find_deadlock(known, knows_fleet)
        .or_else(|| checked().find_map(|one| find_cycle_of_needs(known, one)));
    let mut findings: Vec<Finding> = cycle.into_iter().collect();
    for one in checked() {
        findings.extend(
            one.dependencies().filter_map(|dependency| find_unmet(known, one, dependency, knows_fleet)),
        );
        findings.extend(one.needs.iter().filter_map(|need| find_partly_unmet(known, one, need)));
        findings.extend(find_broken(known, one));
    }
    findings
}

/// A dependency of a release or of another part of its bundle, and the indexes of the releases that meet it.
struct Wait<'a> {
    of: &'a KnownRelease,
    dependency: Dependency<'a>,
    met_by: Vec<usize>,
}

/// No part of a bundle is done before the last, so each waits for what the others wait for.
fn waits_of<'a>(known: &'a [KnownRelease], release: &KnownRelease) -> Vec<Wait<'a>> {
    let mut waits = Vec::new();
    for of in known.iter().filter(|one| one.goes_with(release) && one.standing != Standing::Done) {
        for dependency in of.dependencies().filter(|dependency| !dependency.is_optional()) {
            let meeting = (0..known.len()).filter(|index| dependency.is_met_by(&known[*index]));
            let (parts, met_by): (Vec<usize>, _) =
                meeting.partition(|index| known[*index].goes_with(release));
            let is_met_within = !parts.is_empty() && matches!(dependency, Dependency::OnMachine(_));
            if !is_met_within && !Vec::is_empty(&met_by) {
                waits.push(Wait { of, dependency, met_by });
            }
        }
    }
    waits
}

fn find_deadlock(known: &[KnownRelease], knows_fleet: bool) -> Option<Finding> {
    let waits: Vec<Vec<Wait<'_>>> = known.iter().map(|one| waits_of(known, one)).collect();
    let mut can_go = vec![false; known.len()];
    let blocking = |index: usize, can_go: &[bool]| {
        waits[index].iter().find(|wait| !wait.met_by.iter().any(|other| can_go[*other]))
    };
    while let Some(free) =
        (0..known.len()).find(|index| !can_go[*index] && blocking(*index, &can_go).is_none())
    {
        can_go[free] = true;
    }
    let mut at =
        (0..known.len()).find(|index| !can_go[*index] && known[*index].standing == Standing::Checked)?;
    let mut steps = Vec::new();
    let mut passed = Vec::<usize>::new();
    let mut is_sure = true;
    while !passed.iter().any(|earlier| known[*earlier].goes_with(&known[at])) {
        let Wait { of, dependency, met_by } = blocking(at, &can_go)?;
        let next = *met_by.iter().min_by_key(|index| known[**index].order)?;
        if !std::ptr::eq(*of, &known[at]) {
            steps.push(format!("{} is not done before {of} of its bundle", known[at]));
        }
        steps.push(format!("{of} {dependency}, which is {}", known[next].described()));
        is_sure &= knows_fleet || dependency.names(&known[next]);
        passed.push(std::mem::replace(&mut at, next));
    }
    let unless = if is_sure { "" } else { ", unless the fleet has earlier ones that will do" };
    let why = format!("releases wait for each other{unless}: {}", steps.join("; "));
    Some(Finding { why, todo: BREAK_CYCLE, is_fatal: is_sure, needs_unpublished: false })
}

/// The release that machines will end up with.
fn newest<'a>(known: &'a [KnownRelease], component: &ComponentName) -> Option<&'a KnownRelease> {
    let releases = known.iter().filter(|one| one.component == *component);
    releases.max_by_key(|one| (one.standing == Standing::Checked, one.order))
}

/// Whatever the versions, a machine cannot start components that need each other.
fn find_cycle_of_needs(known: &[KnownRelease], start: &KnownRelease) -> Option<Finding> {
    let needs =
        |component: &ComponentName| newest(known, component).map(|one| one.needs.clone()).unwrap_or_default();
    let mut steps = Vec::new();
    let mut is_fatal = true;
    for pair in find_cycle(&start.component, needs)?.windows(2) {
        let one = newest(known, &pair[0])?;
        let need = one.needs.iter().find(|need| need.component == pair[1])?;
        steps.push(format!("{} {}", one.described(), Dependency::OnMachine(need)));
        is_fatal &= !need.optional;
    }
    let why = format!("needs form a cycle, which a machine with all of them refuses: {}", steps.join("; "));
    Some(Finding { why, todo: BREAK_CYCLE, is_fatal, needs_unpublished: false })
}

fn find_unmet(
    known: &[KnownRelease],
    release: &KnownRelease,
    dependency: Dependency<'_>,
    knows_fleet: bool,
) -> Option<Finding> {
    let counts = |one: &&KnownRelease| !(one.goes_with(release) && matches!(dependency, Dependency::Done(_)));
    let meeting: Vec<_> = known.iter().filter(counts).filter(|one| dependency.is_met_by(one)).collect();
    let newest = newest(known, dependency.component());
    if meeting.iter().any(|one| !knows_fleet || !matches!(one.standing, Standing::Local(_)))
        || dependency.is_optional()
            && !known.iter().any(|one| {
                one.component == *dependency.component() && !matches!(one.standing, Standing::Local(_))
            })
    {
        return None;
    }
    let (why, todo) = match (meeting.first(), newest) {
        (Some(local), _) => (format!("{} is not published", local.described()), PUBLISH_BOTH),
        (None, None) if !knows_fleet => return None,
        (None, None) => {
            ("no release of it is done or under way".to_owned(), "this one waits until there is one")
        }
        (None, Some(newest)) => (
            format!("no known release meets that: the newest is {}", newest.described()),
            if knows_fleet { "this one waits until there is one" } else { "ask the fleet with --agent" },
        ),
    };
    Some(Finding {
        why: format!("{release} {dependency}, and {why}"),
        todo,
        is_fatal: false,
        needs_unpublished: !meeting.is_empty(),
    })
}

/// A need that is met for one audience, while some of the release's machines have an older version.
fn find_partly_unmet(known: &[KnownRelease], release: &KnownRelease, need: &Need) -> Option<Finding> {
    let dependency = Dependency::OnMachine(need);
    let published = known
        .iter()
        .filter(|one| one.component == need.component && !matches!(one.standing, Standing::Local(_)));
    let meeting = published.clone().filter(|one| dependency.is_met_by(one));
    let other = meeting.clone().next()?;
    let is_left = |one: &&KnownRelease| {
        let later = meeting.clone().filter(|later| later.order > one.order).map(|later| &later.select);
        let shared = one.select.intersection(&release.select);
        one.standing == Standing::Done
            && !dependency.is_met_by(one)
            && shared.is_some_and(|shared| !shared.is_covered_by(later))
    };
    let old = published.clone().find(is_left)?;
    let why = format!(
        "{release} {dependency}, and some of its machines have {}: {other} is for {}",
        old.described(),
        crate::audiences::describe(&other.select)
    );
    Some(Finding {
        why,
        todo: "they wait until such a version is released for them",
        is_fatal: false,
        needs_unpublished: false,
    })
}

fn find_broken(known: &[KnownRelease], release: &KnownRelease) -> Vec<Finding> {
    // Settings reach a later part only when that switches.
    let is_settings = release.kind == ComponentKind::Config;
    let earlier_parts = known.iter().take_while(|one| is_settings || !std::ptr::eq(*one, release));
    let replaced: Vec<_> = earlier_parts.filter(|one| one.standing == Standing::Checked).collect();
    let runs = |one: &&KnownRelease| {
        let is_published = |one: &&KnownRelease| matches!(one.standing, Standing::Done | Standing::UnderWay);
        let later = known.iter().filter(is_published).any(|other| {
            other.component == one.component && other.order > one.order && other.select.covers(&one.select)
        });
        is_published(one)
            && !later
            && one.select.overlaps(&release.select)
            && replaced.iter().all(|part| part.component != one.component)
    };
    let broken = |other: &KnownRelease| {
        let need = other
            .needs
            .iter()
            .find(|need| need.component == release.component && !need.accepts(&release.version))?;
        Some(Finding {
            why: format!(
                "{} {}, so machines with both refuse {release}",
                other.described(),
                Dependency::OnMachine(need)
            ),
            todo: "replace that release first",
            is_fatal: false,
            needs_unpublished: false,
        })
    };
    known.iter().filter(runs).filter_map(broken).collect()
}

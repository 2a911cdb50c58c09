//! Finds out before a release goes out whether it would wait for ever, or break what another one needs.
//!
//! A release depends on other components in two ways: see [`Dependency`]. The entry point is [`check`].

mod cycles;
#[cfg(test)]
mod tests;

use std::fmt;
use std::path::PathBuf;

use groundswell_protocol::digest::Digest;
use groundswell_protocol::trust::manifest::{ComponentKind, Manifest, ReleaseOrder, Requirement, Select};
use groundswell_protocol::trust::names::ComponentName;

use self::cycles::{find_cycle_of_needs, find_deadlock};
use crate::definition::{Need, needs_of};

/// How far a release has come.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Standing {
    Done,
    UnderWay,
    /// A release directory. The fleet does not have it, or was not asked.
    Local(PathBuf),
    /// The release in question, or a part of that bundle.
    Checked,
}

/// The parts of a release's manifest that bear on dependencies.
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
    /// A requirement: a rollout of the other component must be done in the fleet.
    Done(&'a Requirement),
    /// A need: the other component must be on the same machine.
    OnMachine(&'a Need),
}

/// A problem with dependencies, and what to do about it.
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

    /// Whether both are the same release, or parts of one bundle.
    fn goes_with(&self, other: &Self) -> bool {
        std::ptr::eq(self, other) || (self.bundle.is_some() && self.bundle == other.bundle)
    }

    fn is_checked(&self) -> bool {
        self.standing == Standing::Checked
    }

    fn is_local(&self) -> bool {
        matches!(self.standing, Standing::Local(_))
    }

    fn is_published(&self) -> bool {
        matches!(self.standing, Standing::Done | Standing::UnderWay)
    }

    /// Whether it is a later release of the same component, for all machines of `other`.
    fn supersedes(&self, other: &Self) -> bool {
        self.component == other.component && self.order > other.order && self.select.covers(&other.select)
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

    /// Whether no release before `release` can meet the dependency.
    pub(crate) fn excludes_earlier_than(self, release: &KnownRelease) -> bool {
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

/// Checks the releases that are [`Standing::Checked`], which come in the order in which they go live. `knows_fleet`
/// says that `known` has all that is done or under way of the components that they depend on.
pub fn check(known: &[KnownRelease], knows_fleet: bool) -> Vec<Finding> {
    let checked = || known.iter().filter(|release| release.is_checked());
    let cycle = find_deadlock(known, knows_fleet)
        .or_else(|| checked().find_map(|release| find_cycle_of_needs(known, release)));
    let mut findings: Vec<Finding> = cycle.into_iter().collect();
    for release in checked() {
        findings.extend(
            release
                .dependencies()
                .filter_map(|dependency| find_unmet(known, release, dependency, knows_fleet)),
        );
        findings.extend(release.needs.iter().filter_map(|need| find_partly_unmet(known, release, need)));
        findings.extend(find_broken(known, release));
    }
    findings
}

/// The release that machines will end up with.
fn newest<'a>(known: &'a [KnownRelease], component: &ComponentName) -> Option<&'a KnownRelease> {
    let releases = known.iter().filter(|release| release.component == *component);
    releases.max_by_key(|release| (release.is_checked(), release.order))
}

/// Reports a dependency that no release meets, or only one that is not published.
fn find_unmet(
    known: &[KnownRelease],
    release: &KnownRelease,
    dependency: Dependency<'_>,
    knows_fleet: bool,
) -> Option<Finding> {
    // A bundle's parts are done together, so one cannot meet another's requirement.
    let is_requirement = matches!(dependency, Dependency::Done(_));
    let candidates = known.iter().filter(|other| !(is_requirement && other.goes_with(release)));
    let meeting: Vec<_> = candidates.filter(|other| dependency.is_met_by(other)).collect();
    // Unless the fleet was asked, a local release may well be published.
    if meeting.iter().any(|other| !knows_fleet || !other.is_local()) {
        return None;
    }

    let component = dependency.component();
    let may_be_installed = known.iter().any(|other| other.component == *component && !other.is_local());
    if dependency.is_optional() && !may_be_installed {
        return None;
    }

    let (why, todo) = match (meeting.first(), newest(known, component)) {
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

/// Reports a need that is met for one audience, while some of the release's machines have an older version.
fn find_partly_unmet(known: &[KnownRelease], release: &KnownRelease, need: &Need) -> Option<Finding> {
    let dependency = Dependency::OnMachine(need);
    let in_fleet = known.iter().filter(|other| other.component == need.component && !other.is_local());
    let (meeting, too_old): (Vec<_>, Vec<_>) = in_fleet.partition(|other| dependency.is_met_by(other));
    let other = meeting.first()?;

    let stays_on_some_machines = |old: &KnownRelease| {
        let Some(shared) = old.select.intersection(&release.select) else { return false };
        let updated = meeting.iter().filter(|later| later.order > old.order).map(|later| &later.select);
        !shared.is_covered_by(updated)
    };
    let old =
        too_old.into_iter().find(|old| old.standing == Standing::Done && stays_on_some_machines(old))?;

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

/// Reports the releases on the same machines whose needs do not accept the version of `release`.
fn find_broken(known: &[KnownRelease], release: &KnownRelease) -> Vec<Finding> {
    // Settings reach a later part only when that switches.
    let is_settings = release.kind == ComponentKind::Config;
    let earlier = known.iter().take_while(|other| is_settings || !std::ptr::eq(*other, release));
    let earlier_parts: Vec<_> = earlier.filter(|other| other.is_checked()).collect();

    let mut findings = Vec::new();
    for other in known.iter().filter(|other| other.is_published()) {
        let is_superseded = known.iter().any(|later| later.is_published() && later.supersedes(other));
        let is_replaced_first = earlier_parts.iter().any(|part| part.component == other.component);
        if is_superseded || is_replaced_first || !other.select.overlaps(&release.select) {
            continue;
        }

        let is_broken = |need: &&Need| need.component == release.component && !need.accepts(&release.version);
        let Some(need) = other.needs.iter().find(is_broken) else { continue };
        findings.push(Finding {
            why: format!(
                "{} {}, so machines with both refuse {release}",
                other.described(),
                Dependency::OnMachine(need)
            ),
            todo: "replace that release first",
            is_fatal: false,
            needs_unpublished: false,
        });
    }
    findings
}

//! Validates a scenario's limits and references before it runs.

use groundswell_protocol::bounds::{COMPONENTS_MAX, MANIFEST_LIST_MAX};
use groundswell_protocol::trust::lane::Lane;
use groundswell_protocol::trust::names::{ComponentName, is_label};
use groundswell_protocol::trust::plan::Plan;

use super::groups::GROUPS_MAX;
use super::load::{Share, TOO_MUCH};
use super::notation::nearest;
use super::releases::{CANARY, ReleaseSpec, Thief};
use super::{Act, Keep, Scenario, Selector, When};

pub const NODES_MAX: u32 = 200_000;
pub const STEPS_MAX: usize = 10_000;
const RELEASES_MAX: usize = 64;
/// One year of virtual time.
const LIMIT_SECONDS_MAX: u64 = 365 * 24 * 3600;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{what}")]
pub struct InvalidScenario {
    /// The top-level key at fault and the index within it; an empty key means the whole scenario.
    pub location: (&'static str, usize),
    /// The offending key or value.
    pub word: String,
    /// The error message.
    pub what: String,
    /// A suggested replacement.
    pub nearest: Option<String>,
}

fn invalid(
    part: (&'static str, usize),
    word: &dyn ToString,
    what: String,
    nearest: Option<String>,
) -> InvalidScenario {
    InvalidScenario { location: part, word: word.to_string(), what, nearest }
}

impl Scenario {
    /// Checks limits and references, and returns the first error.
    pub fn check(&self) -> Result<(), InvalidScenario> {
        self.check_size()?;
        self.check_groups()?;
        self.check_releases()?;
        self.check_links()?;
        if let Some((word, what)) = self.load.invalid_field() {
            return Err(invalid(("load", 0), &word, what, None));
        }
        for (index, liar) in self.liars.iter().enumerate() {
            self.check_selector(("liar", index), liar.who)?;
            if matches!(liar.who, Selector::OnTrial | Selector::Migrating | Selector::Publisher) {
                let what = "liars must be known when the scenario starts".to_owned();
                return Err(invalid(("liar", index), &liar.who, what, Some("leader".to_owned())));
            }
        }
        for index in 0..self.steps.len() {
            self.check_step(index)?;
        }
        let plan = |bad: groundswell_protocol::trust::plan::BadPlan| {
            invalid(("plan", 0), &"plan", format!("the plan is not valid: {bad}"), None)
        };
        self.plan.check().map_err(plan)?;
        self.check_labels(("plan", 0), &self.plan)
    }

    /// A release's own plan, or the scenario's.
    pub fn plan_of<'a>(&'a self, release: &'a ReleaseSpec) -> &'a Plan {
        release.plan.as_ref().unwrap_or(&self.plan)
    }

    /// The rings and zones that a plan names must exist.
    fn check_labels(&self, part: (&'static str, usize), plan: &Plan) -> Result<(), InvalidScenario> {
        plan.rings.iter().try_for_each(|ring| check_label(part, "ring", &ring.name, &self.rings()))?;
        plan.schedule
            .zone_times
            .iter()
            .try_for_each(|(zone, _)| check_label(part, "zone", zone, &self.zones()))
    }

    fn check_gates(&self, index: usize, release: &ReleaseSpec) -> Result<(), InvalidScenario> {
        let part = ("release", index);
        let plan = self.plan_of(release);
        let refuse = |word: &str, what: &str| Err(invalid(part, &word, what.to_owned(), None));
        if let Some(own) = &release.plan {
            own.check().or_else(|bad| refuse("plan", &format!("the plan is not valid: {bad}")))?;
            self.check_labels(part, own)?;
        }
        if let Some(what) = self.replicas_problem(index) {
            return refuse("replicas", what);
        }
        let is_checked = |name: &String| {
            name == CANARY && plan.canary.check.is_some()
                || plan.rings.iter().any(|ring| ring.name == *name && ring.check.is_some())
        };
        if let Some(ring) = release.checks.keys().find(|ring| !is_checked(ring)) {
            return refuse(ring, "its plan has no check after this ring");
        }
        let is_critical = plan.lane == Lane::Critical;
        if is_critical && release.signed && self.emergency.is_none() {
            return refuse(
                "critical",
                "a critical release needs `emergency = { outside-windows = true }`, or false",
            );
        }
        if release.thief == Thief::ReleaseKeys && !is_critical {
            return refuse("thief", "the release keys are enough unless the lane is critical");
        }
        if release.confines && release.select.rings.is_empty() {
            return refuse("confines", "it needs `select = { rings = [...] }`");
        }
        if let Some(ring) = &release.keys_of {
            let is_covered =
                release.select.rings == [ring.as_str()] && !release.confines && release.bundle.is_none();
            if is_covered != release.signed {
                let what = "these keys sign lone releases for their ring; all others, and only those, need `signed = false`";
                return refuse("keys-of", what);
            }
        }
        if release.uses.len() > MANIFEST_LIST_MAX {
            return refuse("uses", &format!("a release uses at most {MANIFEST_LIST_MAX} components"));
        }
        let copies: usize = self.releases.iter().map(|one| usize::from(one.copies)).sum();
        let last_copy = ComponentName::new(&format!("{}-{}", release.component, release.copies));
        if release.copies > 0
            && (copies > 2 * COMPONENTS_MAX || release.bundle.is_some() || last_copy.is_err())
        {
            let what =
                format!("copies need a short name and no bundle; there are at most {}", 2 * COMPONENTS_MAX);
            return refuse("copies", &what);
        }
        let Some(name) = &release.bundle else { return Ok(()) };
        let parts = || self.releases.iter().filter(|other| other.bundle == release.bundle);
        let rings = |of| self.plan_of(of).rings.iter().map(|ring| &ring.name);
        let fits = (2..=MANIFEST_LIST_MAX).contains(&parts().count())
            && parts().filter(|other| other.component == release.component).count() == 1
            && parts().all(|other| rings(other).eq(rings(release)));
        let what = format!(
            "a bundle has 2 to {MANIFEST_LIST_MAX} parts, of different components and with the same rings"
        );
        if fits { Ok(()) } else { refuse(name, &what) }
    }

    fn check_size(&self) -> Result<(), InvalidScenario> {
        let nodes = self.nodes;
        let fewest = self.nodes_min.max(1);
        if nodes < fewest || nodes > NODES_MAX {
            let what = format!("the scenario needs {fewest} to {NODES_MAX} machines");
            return Err(invalid(
                ("nodes", 0),
                &nodes,
                what,
                Some(nodes.clamp(fewest, NODES_MAX).to_string()),
            ));
        }
        if self.limit_seconds == 0 || self.limit_seconds > LIMIT_SECONDS_MAX {
            let what = "the limit must lie between 1 s and 365 d".to_owned();
            return Err(invalid(("limit", 0), &"limit", what, Some("1h".to_owned())));
        }
        if self.steps.len() > STEPS_MAX {
            let what = format!("there are {} steps; the limit is {STEPS_MAX}", self.steps.len());
            return Err(invalid(("step", STEPS_MAX), &"step", what, None));
        }
        Ok(())
    }

    fn check_links(&self) -> Result<(), InvalidScenario> {
        let links = &self.links;
        let bursts = links.bursts.map_or(0, |b| b.begin.max(b.end).max(b.loss));
        let shares = [
            ("loss", links.loss_permille),
            ("duplicates", links.duplicate_permille),
            ("reordered", links.late_permille),
            ("damage", links.damage_permille),
            ("bursts", bursts),
            ("released-agents", links.released_permille),
        ];
        if links.max.is_some_and(|most| most < 4) {
            let what =
                "a machine needs at least 4 links: two for the ring, and room for newcomers".to_owned();
            return Err(invalid(("links", 0), &"max", what, None));
        }
        if let Some((word, _)) = shares.iter().find(|(_, permille)| *permille > 1000) {
            return Err(invalid(
                ("links", 0),
                word,
                "a share cannot exceed 100%".to_owned(),
                Some("100%".to_owned()),
            ));
        }
        let zones = self.zones().len();
        if !links.distances.is_empty()
            && (links.distances.len() != zones || links.distances.iter().any(|row| row.len() != zones))
        {
            let what = format!("there are {zones} zones: the table needs that many rows and columns");
            return Err(invalid(("links", 0), &"distances", what, None));
        }
        for (index, class) in self.classes.iter().enumerate() {
            if self.classes[..index].iter().any(|other| other.name == class.name) {
                return Err(invalid(
                    ("class", index),
                    &class.name.as_str(),
                    "it is defined twice".to_owned(),
                    None,
                ));
            }
        }
        Ok(())
    }

    fn check_groups(&self) -> Result<(), InvalidScenario> {
        if self.groups.len() > GROUPS_MAX {
            let what = format!("there are {} groups; the limit is {GROUPS_MAX}", self.groups.len());
            return Err(invalid(("group", GROUPS_MAX), &"group", what, None));
        }
        for (index, group) in self.groups.iter().enumerate() {
            let part = ("group", index);
            if group.nodes == 0 {
                let what = "a group needs at least one machine".to_owned();
                return Err(invalid(part, &0, what, Some("1".to_owned())));
            }
            if let Some(label) = [&group.zone, &group.ring, &group.class].into_iter().find(|l| !is_label(l)) {
                let what = "a label is a short word without spaces".to_owned();
                return Err(invalid(part, label, what, None));
            }
        }
        if !self.groups.is_empty() && self.labels().iter().all(|group| !group.elector) {
            let what = "at least one machine must be an elector".to_owned();
            return Err(invalid(("group", 0), &"elector", what, Some("elector = true".to_owned())));
        }
        Ok(())
    }

    fn check_releases(&self) -> Result<(), InvalidScenario> {
        let count = self.releases.len();
        if count == 0 || count > RELEASES_MAX {
            let what = format!("a scenario needs 1 to {RELEASES_MAX} releases");
            return Err(invalid(("release", 0), &"release", what, None));
        }
        for (index, release) in self.releases.iter().enumerate() {
            let part = ("release", index);
            if self.releases[..index].iter().any(|other| other.version == release.version) {
                let what = "two releases have this version".to_owned();
                return Err(invalid(part, &release.version, what, Some(format!("{}-b", release.version))));
            }
            if release.sequence == 0 {
                return Err(invalid(part, &0, "sequences count from 1".to_owned(), Some("1".to_owned())));
            }
            if !release.select.is_everybody() && !self.labels().iter().any(|one| one.is_in(&release.select)) {
                return Err(invalid(part, &"select", "no machine has these labels".to_owned(), None));
            }
            if release.worse.errors > Some(Share::ALL) {
                return Err(invalid(part, &"errors", TOO_MUCH.to_owned(), Some("100%".to_owned())));
            }
            self.check_gates(index, release)?;
            let trial_s = release.trial_s.unwrap_or(self.plan_of(release).trial_s);
            if let Err(bad) = (Plan { trial_s, ..self.plan_of(release).clone() }).check() {
                return Err(invalid(part, &trial_s, format!("its trial does not fit the plan: {bad}"), None));
            }
        }
        self.check_release(("goal", 0), self.goal.release())?;
        self.check_release(("back-to", 0), self.back_to)
    }

    fn check_release(&self, part: (&'static str, usize), release: usize) -> Result<(), InvalidScenario> {
        let Some(last) = self.releases.len().checked_sub(1) else { return Ok(()) };
        if release > last {
            let what = "there is no such release".to_owned();
            return Err(invalid(part, &release, what, Some(self.releases[last].version.clone())));
        }
        Ok(())
    }

    fn check_selector(&self, part: (&'static str, usize), who: Selector) -> Result<(), InvalidScenario> {
        match who {
            Selector::Node(index) if index >= self.nodes => {
                let last = self.nodes - 1;
                let what =
                    format!("there is no machine {index}: the {} are numbered 0 to {last}", self.nodes);
                Err(invalid(part, &index, what, Some(last.to_string())))
            }
            Selector::Zone(zone) if zone as usize >= self.zones().len() => {
                let count = self.zones().len();
                let last = self.zones().len() - 1;
                let what = format!("there is no zone {zone}: the {count} are numbered 0 to {last}");
                Err(invalid(part, &who, what, Some(format!("zone {last}"))))
            }
            Selector::Ring(ring) if ring as usize >= self.rings().len() => {
                let count = self.rings().len();
                let last = self.rings().len() - 1;
                let what = format!("there is no ring {ring}: the {count} are numbered 0 to {last}");
                Err(invalid(part, &who, what, Some(format!("ring {last}"))))
            }
            _ => Ok(()),
        }
    }

    fn check_step(&self, index: usize) -> Result<(), InvalidScenario> {
        let part = ("step", index);
        match self.steps[index].when {
            When::After(_) if index == 0 => {
                let what = "the first step has no other step to follow".to_owned();
                return Err(invalid(part, &"after", what, Some("at".to_owned())));
            }
            When::Opened { release, .. } | When::Running { release, .. } => {
                self.check_release(part, release)?;
            }
            When::At(_) | When::After(_) => {}
        }
        match self.steps[index].act {
            Act::Publish { release, on } => {
                self.check_release(part, release)?;
                self.check_selector(part, on)
            }
            Act::Command { release, .. } | Act::Scale { release, .. } => self.check_release(part, release),
            Act::Approve { release, ref ring } => {
                self.check_release(part, release)?;
                let plan = self.plan_of(&self.releases[release]);
                let mut names: Vec<String> = plan.rings.iter().map(|ring| ring.name.clone()).collect();
                names.extend(plan.canary.approve.then(|| CANARY.to_owned()));
                check_label(part, "ring in its plan", ring, &names)
            }
            Act::Pin(pin) if pin.keeps != Keep::Running && pin.release.is_none() => {
                Err(invalid(part, &"keeps", "this pin needs a `release`".to_owned(), None))
            }
            Act::Pin(pin) => {
                self.check_release(part, pin.release.unwrap_or(0))?;
                self.check_selector(part, pin.who)
            }
            Act::Move { who, ref ring } => {
                let rings: Vec<_> = self.groups.iter().map(|group| group.ring.clone()).collect();
                check_label(part, "ring", ring, &rings)?;
                self.check_selector(part, who)
            }
            Act::Crash { who, .. }
            | Act::Drain { who, .. }
            | Act::Disk { who, .. }
            | Act::Snapshot { who }
            | Act::Restore { who }
            | Act::Enrol { who } => self.check_selector(part, who),
            Act::Split { permille } if permille > 1000 => {
                let what = "a share cannot exceed 100%".to_owned();
                Err(invalid(part, &format!("{}%", permille / 10), what, Some("100%".to_owned())))
            }
            Act::KillFlag { .. }
            | Act::Split { .. }
            | Act::Heal
            | Act::Core
            | Act::Rotate
            | Act::OwnVoters => Ok(()),
            Act::Fault(ref fault) => {
                fault.selectors().try_for_each(|who| self.check_selector(part, who))?;
                match fault.invalid_field() {
                    Some((word, what)) => Err(invalid(part, &word, what, None)),
                    None => Ok(()),
                }
            }
        }
    }
}

fn check_label(
    part: (&'static str, usize),
    kind: &str,
    label: &str,
    known: &[String],
) -> Result<(), InvalidScenario> {
    let known: Vec<&str> = known.iter().map(String::as_str).collect();
    if known.contains(&label) {
        return Ok(());
    }
    let what = format!("there is no such {kind}; there are [{}]", known.join(", "));
    Err(invalid(part, &label, what, nearest(label, &known).map(str::to_owned)))
}

/// The version that was probably meant.
pub(super) fn nearest_version<'a>(written: &str, versions: &[&'a str]) -> Option<&'a str> {
    nearest(written, versions).or_else(|| versions.last().copied())
}

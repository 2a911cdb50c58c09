//! Decides whose instances a component's plain DNS name means.
//!
//! A *home* is an environment in which the component is or was meant to run. Homes with the same releases share one
//! service, and the others have *twins*. The rule never looks at what is up, so no failure leads a client to a twin.

use std::collections::{BTreeMap, BTreeSet};

use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_settings::variables::read_by;

use crate::fleet::{Fleet, environment};
use crate::origins::Origins;
use crate::release::{Release, Stage};

/// What one environment has of the component.
struct Home<'a> {
    newest: &'a Release,
    /// Its machines still run this while `newest` is under way.
    done: Option<RolloutId>,
    variables: Vec<RolloutId>,
}

impl Home<'_> {
    fn is_one_service_with(&self, other: &Self) -> bool {
        // Each environment that a release with state names has data of its own.
        let has_own_data = self.newest.definition.state.is_some() && !self.newest.audience().rings.is_empty();
        !has_own_data
            && self.newest.rollout == other.newest.rollout
            && self.done == other.done
            && self.variables == other.variables
    }
}

type Homes<'a> = BTreeMap<&'a str, Home<'a>>;

/// Returns the environments whose instances a machine in the environment `asker` may be given.
pub fn environments_for(
    fleet: &Fleet,
    origins: &Origins,
    component: &ComponentName,
    asker: &str,
) -> BTreeSet<String> {
    let releases = fleet.releases(component);
    let homes = homes(fleet, origins, releases);
    let mut allowed = BTreeSet::from([asker]);
    if let Some(own) = homes.get(asker) {
        allowed.extend(homes.iter().filter(|(_, home)| home.is_one_service_with(own)).map(|(name, _)| *name));
    } else {
        allowed.extend(shared_with(asker, homes, origins, releases));
    }
    allowed.into_iter().map(str::to_owned).collect()
}

/// Returns the homes that serve an environment without instances. If those are twins, nothing says which one is meant.
fn shared_with<'a>(
    asker: &str,
    mut homes: Homes<'a>,
    origins: &Origins,
    releases: &[Release],
) -> Vec<&'a str> {
    let own = releases.iter().find(|release| release.stage != Stage::Abandoned && reaches(release, asker));
    if let Some(own) = own {
        if own.is_removal() {
            return Vec::new();
        }
        let names_asker = !own.audience().rings.is_empty();
        if names_asker {
            homes.retain(|name, _| reaches(own, name));
        }
        // A later release for one stage of a rollout leaves the others their service.
        let has_stages = own.definition.state.is_none() && origins.first_environments(own).len() > 1;
        let has_own = |home: &Home<'_>| home.newest.rollout == own.rollout;
        if (names_asker || has_stages) && homes.values().any(has_own) {
            homes.retain(|_, home| has_own(home));
        }
    }

    let mut all = homes.values();
    let is_one_service = all.next().is_some_and(|first| all.all(|other| other.is_one_service_with(first)));
    if is_one_service { homes.into_keys().collect() } else { Vec::new() }
}

fn homes<'a>(fleet: &'a Fleet, origins: &'a Origins, releases: &'a [Release]) -> Homes<'a> {
    let mut homes = Homes::new();
    for (index, release) in releases.iter().enumerate().rev() {
        // A stopped release goes on running only on a machine that had none before.
        if release.stage == Stage::Abandoned {
            let earlier = releases[index + 1..].iter().flat_map(|earlier| origins.machines(earlier, fleet));
            if origins.machines(release, fleet).is_subset(&earlier.collect()) {
                continue;
            }
        }
        for name in environments_of(release, &releases[..index], fleet, origins) {
            let before = homes.get(name);
            let done = if release.stage == Stage::Done {
                Some(release.rollout)
            } else {
                before.and_then(|home| home.done)
            };
            homes.insert(name, Home { newest: release, done, variables: variables_in(name, release, fleet) });
        }
    }
    homes
}

/// Returns where the release's machines are, and where they were when a later release, which may be a twin, was signed.
fn environments_of<'a>(
    release: &Release,
    later: &[Release],
    fleet: &'a Fleet,
    origins: &'a Origins,
) -> BTreeSet<&'a str> {
    let everybody = Select::default();
    let today: BTreeMap<_, _> =
        fleet.machines(&everybody).map(|machine| (machine.node, machine.ring.as_str())).collect();
    let mut found = BTreeSet::new();
    for node in origins.machines(release, fleet) {
        let mut names: Vec<&str> =
            later.iter().filter_map(|later| origins.environment_at(later, &node)).collect();
        names.extend(today.get(&node));
        names.retain(|name| reaches(release, name));
        if names.is_empty() {
            names.extend(origins.environment_at(release, &node));
        }
        found.extend(names);
    }

    // An environment that has got a new name is no twin of itself. Its successor's own releases speak for it.
    let existing: BTreeSet<&str> = today.into_values().collect();
    let is_renamed =
        |name: &str| !existing.contains(name) && later.iter().any(|later| is_renaming(later, name, origins));
    found.retain(|name| !is_renamed(name));
    if found.iter().any(|name| existing.contains(name)) {
        found.retain(|name| existing.contains(name) || !is_renaming(release, name, origins));
    }
    found
}

fn is_renaming(release: &Release, former: &str, origins: &Origins) -> bool {
    release.audience().rings.iter().any(|new| origins.renames(release, former, new))
}

fn variables_in(name: &str, release: &Release, fleet: &Fleet) -> Vec<RolloutId> {
    // The fleet may put all replicas of one release into any of its environments.
    if release.manifest.placement.as_ref().is_some_and(|placement| !placement.replicas.has_state) {
        return Vec::new();
    }
    let Some(variables) = read_by(release.component(), &release.definition) else { return Vec::new() };
    fleet.done(&variables, &environment(name)).iter().map(|release| release.rollout).collect()
}

fn reaches(release: &Release, name: &str) -> bool {
    let rings = &release.audience().rings;
    rings.is_empty() || rings.iter().any(|ring| ring == name)
}

#[cfg(test)]
mod tests {
    use groundswell_release::testing::enrolment;
    use proptest::prelude::*;

    use super::*;
    use crate::origins::relabelled;
    use crate::testing::{fleet, name, release};

    const ALL: [&str; 4] = ["production", "production", "staging", "test"];

    struct Case {
        fleet: Fleet,
        origins: Origins,
    }

    impl Case {
        fn new(environments: &[&str]) -> Self {
            Self { fleet: fleet(environments), origins: Origins::default() }
        }

        /// Releases `db` to these machines, which count from 1.
        fn deploy(&mut self, rings: &[&str], machines: &[u8], lines: &str, stage: Stage) {
            let audience =
                Select { rings: rings.iter().map(ToString::to_string).collect(), ..Select::default() };
            let sequence = self.fleet.releases(&name("db")).len() as u64 + 1;
            let release =
                Release { stage, ..release("db", sequence, &audience, &format!("run = ['db']\n{lines}")) };
            let origin = self.origins.sign(&mut self.fleet, release);
            origin.members = machines.iter().map(|number| enrolment(*number).node).collect();
            origin.is_bound = true;
        }

        fn finds(&self, asker: &str, other: &str) -> bool {
            environments_for(&self.fleet, &self.origins, &name("db"), asker).contains(other)
        }
    }

    proptest! {
        #[test]
        fn nobody_gets_anothers_twin_whatever_becomes_of_its_machine(
            first in prop::sample::select(vec![&[][..], &["production"], &["production", "staging"]]),
            stage in prop::sample::select(vec![Stage::Waiting, Stage::UnderWay, Stage::Done, Stage::Abandoned]),
            fate in prop::sample::select(vec!["production", "staging", ""]),
        ) {
            let mut case = Case::new(&ALL);
            case.deploy(first, &[1], "[state]", Stage::Done);
            case.deploy(&["staging"], &[3], "[state]", stage);
            case.fleet = relabelled(&case.fleet, &[fate, "production", "staging", "test"]);
            prop_assert!(!case.finds("production", "staging") && !case.finds("staging", "production"));
            prop_assert!(!case.finds("test", "staging") && !case.finds("test", "production"));
        }
    }

    #[test]
    fn a_service_without_a_twin_stays_shared_when_it_is_narrowed_or_its_environment_is_named() {
        let mut case = Case::new(&["default", "default", "staging"]);
        case.deploy(&[], &[1], "[state]", Stage::Done);
        assert!(case.finds("staging", "default"));
        case.deploy(&["default", "production"], &[1], "[state]", Stage::Done);
        assert!(case.finds("staging", "default"));
        case.fleet = relabelled(&case.fleet, &ALL);
        assert!(case.finds("staging", "production"));
        case.deploy(&["production"], &[1], "[state]", Stage::Done);
        assert!(case.finds("staging", "production"));
    }

    #[test]
    fn an_environment_gets_the_twin_whose_release_names_it() {
        let mut case = Case::new(&ALL);
        case.deploy(&["production"], &[1], "[state]", Stage::Done);
        case.deploy(&["staging", "test"], &[3], "[state]", Stage::Done);
        assert!(case.finds("test", "staging") && !case.finds("test", "production"));
    }

    #[test]
    fn stages_share_a_service_while_they_have_the_same_release_and_variables() {
        let mut case = Case::new(&["canary", "main", "late"]);
        case.deploy(&[], &[1, 2], "", Stage::Done);
        case.deploy(&["canary"], &[1], "", Stage::Done);
        assert!(case.finds("late", "main") && !case.finds("main", "canary"));
        case.deploy(&["canary", "main"], &[1, 2], "", Stage::Done);
        assert!(case.finds("late", "main") && case.finds("main", "canary"));
        case.fleet.insert(release("db.variables", 1, &environment("canary"), "kind = 'config'"));
        assert!(!case.finds("main", "canary"));
    }
}

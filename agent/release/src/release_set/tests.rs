//! Bundles are made of built releases, signed, and published through a connection that breaks.

use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::{RolloutId, SignedFact};
use groundswell_protocol::trust::lane::Lane;
use groundswell_protocol::trust::manifest::{ComponentKind, Requirement};
use groundswell_protocol::trust::plan::Plan;
use groundswell_protocol::trust::rings::{CanaryGate, Ring};
use groundswell_protocol::version::AgentVersion;

use super::*;
use crate::build::{BuildRequest, build};
use crate::definition::DefinitionSource;
use crate::directory::NamedBlob;
use crate::publish::{Recipient, publish_set};
use crate::sign::sign;
use crate::tests::Fixture;

/// Version 2.0 with sequence 2. `wants` is a need like `db >= 2`, a requirement like `db=2`, or empty.
fn part_with(fixture: &Fixture, name: &str, wants: &str, plan: Plan) -> ReleaseDirectory {
    let tree = tempfile::tempdir_in(fixture.path("")).unwrap().keep();
    let file = tree.join("component.toml");
    let out = tree.with_extension("release");
    fs::write(&file, format!("needs = '{}'", if wants.contains(">=") { wants } else { "" })).unwrap();
    let requirement = |(name, sequence): (&str, &str)| {
        Some(Requirement { component: ComponentName::new(name).ok()?, min_sequence: sequence.parse().ok()? })
    };
    let definition = DefinitionSource::read(&file, &tree).unwrap();
    let request = BuildRequest {
        component: ComponentName::new(name).unwrap(),
        version: "2.0".to_owned(),
        sequence: Some(2),
        requires: wants.split_once('=').and_then(requirement).into_iter().collect(),
        definition: Some(&definition),
        plan,
        ..fixture.request(&tree, &[], &out)
    };
    build(&request, &|_| {}).unwrap().release
}

fn bundle(fixture: &Fixture, parts: &[(&str, &str)]) -> Result<ReleaseSet, Problem> {
    let parts: Vec<_> =
        parts.iter().map(|(name, wants)| part_with(fixture, name, wants, Plan::default())).collect();
    let out = tempfile::tempdir_in(fixture.path("")).unwrap().keep();
    combine(&parts, &[], &out).map(|combined| combined.bundle)
}

#[test]
fn parts_follow_what_they_need_and_otherwise_stay_as_given() {
    let fixture = Fixture::new();
    let set =
        bundle(&fixture, &[("docs", "other=1"), ("web", "api=2"), ("api", "db >= 2"), ("db", "")]).unwrap();
    assert_eq!(set.name(), "docs 2.0, then db 2.0, then api 2.0, then web 2.0");
    let requirements: Vec<usize> = set.manifests().map(|manifest| manifest.requires.len()).collect();
    assert_eq!(requirements, [1, 0, 0, 0], "only the one on a part is dropped");
    assert_eq!(set.releases()[2].manifest().uses, [ComponentName::new("db").unwrap()]);
}

#[test]
fn a_requirement_on_an_earlier_release_of_a_later_part_stays() {
    let fixture = Fixture::new();
    let set = bundle(&fixture, &[("web", "db >= 2"), ("db", "web=1")]).unwrap();
    assert_eq!(
        (set.name().as_str(), set.releases()[0].manifest().requires.len()),
        ("db 2.0, then web 2.0", 1)
    );
}

#[test]
fn parts_that_do_not_fit_together_are_refused_with_the_reason() {
    let fixture = Fixture::new();
    for (parts, expected) in [
        (&[("web", "")][..], "2 to 32 parts"),
        (&[("web", ""), ("web", "")], "both releases of web"),
        (&[("web", "db >= 3"), ("db", "")], "the bundle has db 2.0"),
        (&[("web", "db=3"), ("db", "")], "with sequence 2"),
        (
            &[("docs", "web=2"), ("web", "db >= 2"), ("db", "web=2")],
            "first: web 2.0 needs db 2 or later on the machine; db 2.0 requires web",
        ),
    ] {
        let why = bundle(&fixture, parts).unwrap_err().why;
        assert!(why.contains(expected), "{why}");
    }
    let rings = vec![Ring { name: "production".to_owned(), ..Ring::default() }];
    for (plan, expected) in [
        (Plan { rings, ..Plan::default() }, "environments"),
        (Plan { lane: Lane::High, ..Plan::default() }, "lane"),
    ] {
        let parts = [part_with(&fixture, "web", "", plan), part_with(&fixture, "db", "", Plan::default())];
        assert!(combine(&parts, &[], &fixture.path("out")).unwrap_err().why.contains(expected));
        assert!(!fixture.path("out").exists());
    }
}

#[test]
fn the_next_release_is_built_from_its_part_of_a_bundle() {
    let fixture = Fixture::new();
    let from = [bundle(&fixture, &[("db", ""), ("web", "")]).unwrap().path().to_owned()];
    let tree = fixture.path("tree");
    let out = fixture.path("next");
    fs::create_dir(&tree).and_then(|()| fs::write(tree.join("file"), "new")).unwrap();
    let other =
        BuildRequest { component: ComponentName::new("api").unwrap(), ..fixture.request(&tree, &from, &out) };
    assert!(build(&other, &|_| {}).unwrap_err().why.contains("no api"));
    let next = build(&fixture.request(&tree, &from, &out), &|_| {}).unwrap().release;
    assert_eq!(next.manifest().order.sequence, 3);
}

#[test]
fn a_bundle_with_a_missing_or_foreign_part_is_refused() {
    let fixture = Fixture::new();
    let [one, other] = [0; 2].map(|_| bundle(&fixture, &[("db", ""), ("web", "")]).unwrap());
    fs::remove_dir_all(one.releases()[1].path()).unwrap();
    assert!(ReleaseSet::open(one.path()).unwrap_err().why.contains("its part web"));
    fs::rename(other.releases()[1].path(), one.releases()[1].path()).unwrap();
    assert!(ReleaseSet::open(one.path()).unwrap_err().why.contains("different bundles"));
}

/// Fails after some uploads and submissions.
struct Flaky {
    trust: Vec<SignedFact>,
    blobs: Vec<Digest>,
    facts: Vec<SignedFact>,
    calls_left: usize,
}

impl Flaky {
    fn call(&mut self) -> Result<(), Problem> {
        self.calls_left = self.calls_left.checked_sub(1).ok_or_else(|| Problem::local("", "cut off", ""))?;
        Ok(())
    }
}

impl Recipient for Flaky {
    type Error = Problem;

    fn trust(&mut self) -> Result<Vec<SignedFact>, Problem> {
        Ok(self.trust.clone())
    }

    fn missing(&mut self, digests: &[Digest]) -> Result<Vec<Digest>, Problem> {
        Ok(digests.iter().filter(|digest| !self.blobs.contains(digest)).copied().collect())
    }

    fn upload(&mut self, blob: NamedBlob, _: &Path) -> Result<(), Problem> {
        self.upload_many(vec![(blob.digest, Vec::new())])
    }

    fn upload_many(&mut self, blobs: Vec<(Digest, Vec<u8>)>) -> Result<(), Problem> {
        assert!(self.facts.is_empty(), "all blobs come before any manifest");
        self.call().map(|()| self.blobs.extend(blobs.iter().map(|(digest, _)| digest)))
    }

    fn set_egress(&mut self, _: RolloutId, _: u32, _: &[Digest]) -> Result<(), Problem> {
        self.call()
    }

    fn submit(&mut self, fact: &SignedFact) -> Result<bool, Problem> {
        self.call()?;
        let is_new = !self.facts.contains(fact);
        self.facts.extend(is_new.then(|| fact.clone()));
        Ok(is_new)
    }
}

#[test]
fn publishing_can_be_cut_off_anywhere_and_repeated() {
    let fixture = Fixture::new();
    let mut set = bundle(&fixture, &[("db", ""), ("web", "db >= 2")]).unwrap();
    let agent =
        |calls_left| Flaky { trust: fixture.fleet.facts(), blobs: Vec::new(), facts: Vec::new(), calls_left };
    sign(&mut set.releases_mut()[0], &fixture.fleet, std::slice::from_ref(&fixture.keys.release)).unwrap();
    let unsigned = publish_set(&set, &mut agent(0), None, &|_, _| {}).unwrap_err();
    assert!(unsigned.why.contains("its part web has 0 of the 1 signatures"), "{unsigned}");
    sign(&mut set.releases_mut()[1], &fixture.fleet, std::slice::from_ref(&fixture.keys.release)).unwrap();
    for calls in 0..4 {
        let mut agent = agent(calls);
        assert_eq!(publish_set(&set, &mut agent, None, &|_, _| {}).unwrap_err().why, "cut off");
        agent.calls_left = usize::MAX;
        publish_set(&ReleaseSet::open(set.path()).unwrap(), &mut agent, None, &|_, _| {}).unwrap();
        assert_eq!((agent.facts.len(), agent.blobs.len()), (2, 4), "nothing is sent twice");
    }
}

#[test]
fn only_the_service_of_a_bundle_waits_for_an_approval_and_all_parts_share_their_canaries() {
    let fixture = Fixture::new();
    let member = fixture.fleet.census().unwrap().members[1].node;
    let part = |name: &str, kind, with_clients| {
        let tree = tempfile::tempdir_in(fixture.path("")).unwrap().keep();
        fs::write(tree.join("file"), name).unwrap();
        let out = tree.with_extension("release");
        let plan = Plan { canary: CanaryGate { check: None, approve: true }, ..Plan::usual(3) };
        let component = ComponentName::new(name).unwrap();
        let request =
            BuildRequest { component, kind, plan, with_clients, ..fixture.request(&tree, &[], &out) };
        build(&request, &|_| {}).unwrap().release
    };
    let busy = [member];
    let parts =
        [part("site", ComponentKind::Config, &[][..]), part("web", ComponentKind::Service, &busy[..])];
    let set = combine(&parts, &[], &fixture.path("both")).unwrap().bundle;
    for manifest in set.manifests() {
        assert_eq!(manifest.plan.canary.approve, manifest.kind == ComponentKind::Service);
        assert_eq!(
            (manifest.with_clients.contains(1), manifest.needs_agent),
            (true, AgentVersion::UNRELEASED)
        );
    }
}

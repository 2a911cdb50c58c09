//! Cycles, unmet dependencies and broken needs among a few releases.

use super::Standing::{Checked, Done, UnderWay};
use super::*;
use crate::definition::Definition;

/// Version `NUMBER.0` with that sequence. `wants` has requirements like `db=2` and needs like `db >= 2`.
fn release(name: &str, number: u64, wants: &[&str], standing: Standing) -> KnownRelease {
    let (needs, requires): (Vec<&str>, Vec<&str>) = wants.iter().partition(|want| want.contains(">="));
    let requirement = |text: &str| {
        let (component, sequence) = text.split_once('=').unwrap();
        Requirement {
            component: ComponentName::new(component).unwrap(),
            min_sequence: sequence.parse().unwrap(),
        }
    };
    KnownRelease {
        select: Select::default(),
        kind: ComponentKind::Service,
        component: ComponentName::new(name).unwrap(),
        version: format!("{number}.0"),
        order: ReleaseOrder { epoch: 0, sequence: number },
        requires: requires.into_iter().map(requirement).collect(),
        needs: Definition::parse(&format!("needs = {needs:?}")).unwrap().needs,
        bundle: None,
        standing,
    }
}

fn local() -> Standing {
    Standing::Local("there".into())
}

fn bundled(release: KnownRelease) -> KnownRelease {
    KnownRelease { bundle: Some(Digest([1; 32])), ..release }
}

#[track_caller]
fn finds(known: &[KnownRelease], knows_fleet: bool, is_fatal: bool, words: &[&str]) {
    let findings = check(known, knows_fleet);
    assert_eq!(findings.first().map(|finding| finding.is_fatal), Some(is_fatal), "{findings:?}");
    assert!(words.iter().all(|word| findings[0].why.contains(word)), "{findings:?}");
}

#[test]
fn a_cycle_through_a_third_component_names_every_step() {
    let mut known = vec![
        release("web", 2, &["api=2"], Checked),
        release("api", 2, &["db >= 2"], UnderWay),
        release("db", 2, &["web=2"], UnderWay),
        release("db", 1, &[], Done),
    ];
    let steps =
        ["web 2.0 requires api with sequence 2", "api 2.0 needs db 2 or later", "db 2.0 requires web"];
    finds(&known, true, true, &steps);
    known.push(release("db", 3, &[], UnderWay));
    assert_eq!(check(&known, true), [], "a later release ends the wait");
}

#[test]
fn releases_may_depend_on_each_others_predecessors() {
    let mut known = vec![release("web", 2, &["db=1"], Checked), release("db", 2, &["web=1"], local())];
    finds(&known, false, false, &["unless the fleet has earlier ones"]);
    known.push(release("db", 1, &[], Done));
    assert_eq!(check(&known, true), []);
}

#[test]
fn exact_dependencies_are_a_sure_cycle_without_an_agent() {
    let known = [release("web", 2, &["db >= 2"], Checked), release("db", 2, &["web=2"], local())];
    finds(&known, false, true, &["db 2.0 (sequence 2, in there)"]);
}

#[test]
fn needs_form_a_cycle_even_if_each_is_met() {
    let mut known = [
        release("web", 2, &["db >= 1"], Checked),
        release("db", 1, &["web >= 1"], Done),
        release("web", 1, &[], Done),
    ];
    finds(&known, true, true, &["needs form a cycle", "db 1.0 (sequence 1, done) needs web"]);
    known[0].needs[0].optional = true;
    finds(&known, true, false, &["needs form a cycle"]);
}

#[test]
fn a_bundle_waits_as_a_whole() {
    let mut known =
        vec![bundled(release("db", 2, &[], Checked)), bundled(release("web", 2, &["db >= 2"], Checked))];
    assert_eq!(check(&known, true), []);
    known[1].requires = release("web", 2, &["api=2"], Checked).requires;
    known.push(release("api", 2, &["db=2"], UnderWay));
    finds(&known, true, true, &["db 2.0 is not done before web 2.0", "api 2.0 requires db"]);
}

#[test]
fn an_unmet_dependency_is_explained_by_what_is_known() {
    let mut known = vec![release("web", 2, &["db >= 12"], Checked)];
    assert_eq!(check(&known, false), []);
    finds(&known, true, false, &["no release of it"]);
    known[0].needs[0].optional = true;
    assert_eq!(check(&known, true), []);
    known.push(release("db", 11, &[], Done));
    finds(&known, true, false, &["the newest is db 11.0 (sequence 11, done)"]);
    known.push(release("db", 12, &[], local()));
    finds(&known, true, false, &["db 12.0 (sequence 12, in there) is not published"]);
}

#[test]
fn a_lower_version_breaks_a_need_unless_an_earlier_part_replaces_it() {
    let db = bundled(release("db", 1, &[], Checked));
    let web = bundled(release("web", 3, &[], Checked));
    let running = release("web", 2, &["db >= 2"], Done);
    finds(&[db.clone(), web.clone(), running.clone()], true, false, &["web 2.0", "refuse db 1.0"]);
    let settings = KnownRelease { kind: ComponentKind::Config, ..db.clone() };
    assert_eq!(check(&[settings, web.clone(), running.clone()], true), []);
    assert_eq!(check(&[web, db, running], true), []);
}

#[test]
fn a_need_that_is_met_only_for_another_audience_is_reported() {
    let staging = Select { rings: vec!["staging".to_owned()], ..Select::default() };
    let findings = |select: &Select| {
        let known = [
            KnownRelease { select: select.clone(), ..release("web", 1, &["db >= 2"], Checked) },
            release("db", 1, &[], Done),
            KnownRelease { select: staging.clone(), ..release("db", 2, &[], Done) },
        ];
        check(&known, true).iter().map(ToString::to_string).collect::<String>()
    };
    assert_eq!(findings(&staging), "");
    assert!(findings(&Select::default()).contains("is for environment staging"));
}

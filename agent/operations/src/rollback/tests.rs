//! Tests which versions a rollback offers.

use std::sync::{Arc, LazyLock};

use groundswell_application::plan::rollback::{self, Archive};
use groundswell_application::{Release, Stage};
use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::trust::manifest::{Manifest, ReleaseOrder};
use groundswell_release::rollback::{Past, PastRelease};
use groundswell_release::testing::{enrolment, released, small_fleet};
use proptest::prelude::*;

use super::choice::candidates;
use super::*;

static SAMPLE: LazyLock<(PastRelease, Past)> = LazyLock::new(|| {
    let (keys, bundle) = small_fleet();
    let release = PastRelease::of(released(&bundle, "web", &keys.release).1, &bundle).unwrap();
    let past = Past::verify(&release.manifest.component, &[], &bundle);
    (release, past)
});

/// Each release has its version and whether it completed, the oldest first. Each has other files.
fn fleet_after(releases: &[(u8, bool)]) -> (Rollback, groundswell_application::Fleet, Archive) {
    let (sample, mut past) = SAMPLE.clone();
    let mut model = groundswell_application::Fleet::new(vec![enrolment(1)], []);
    for (sequence, &(version, completed)) in (1_u64..).zip(releases) {
        let id = Digest::of(&sequence.to_be_bytes());
        let manifest = Arc::new(Manifest {
            version: format!("1.{version}"),
            order: ReleaseOrder { epoch: 0, sequence },
            tree: id,
            ..Manifest::clone(&sample.manifest)
        });
        let stage = if completed { Stage::Done } else { Stage::Abandoned };
        model.insert(Release::new(RolloutId(id), manifest.clone(), stage));
        past.releases
            .insert(0, PastRelease { rollout: RolloutId(id), manifest, completed, ..sample.clone() });
    }
    let name = sample.manifest.component.clone();
    (Rollback::of(name.clone()), model, Archive::from([(name, past)]))
}

#[test]
fn after_a_stopped_release_the_earlier_versions_are_offered() {
    let (request, model, archive) = fleet_after(&[(0, true), (1, true), (2, true), (3, false)]);
    let offered = candidates(&request, &model, &archive);
    assert_eq!(Vec::from_iter(offered.iter().map(|candidate| candidate.argument.as_str())), ["1.1", "1.0"]);
}

proptest! {
    #[test]
    fn every_completed_release_but_the_present_one_is_offered_under_a_name_that_leads_to_it(
        releases in prop::collection::vec((0..4_u8, any::<bool>()), 1..8),
    ) {
        let (request, model, archive) = fleet_after(&releases);
        let offered = candidates(&request, &model, &archive);
        let completed = releases.iter().filter(|(_, completed)| *completed).count();
        prop_assert_eq!(offered.len(), completed.saturating_sub(1));

        for candidate in offered {
            let wanted = rollback::Request {
                name: &request.component,
                version: Some(&candidate.argument),
                scope: &request.audience,
                whole: false,
                takes_names: false,
            };
            let target = rollback::plan(&model, &archive, &wanted).unwrap().named.target;
            prop_assert_eq!((target.rollout, target.completed), (candidate.rollout, true));
        }
    }
}

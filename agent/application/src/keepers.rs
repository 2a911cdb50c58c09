//! Chooses the machines that keep the files of a release which is for a single machine.
//!
//! Machines get files from each other, so the release would otherwise be lost with that machine. The choice depends on
//! neither that machine nor its successor, which therefore knows whom to ask.

use groundswell_protocol::digest::Digest;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::census::Enrolment;
use groundswell_protocol::trust::manifest::Manifest;

/// How many machines keep the files. One may be the lost machine, and its successor may displace another.
pub const KEEPERS: usize = 3;
/// A larger release, such as a model, would fill disks that were not sized for it. Only a backup has that.
const KEPT_BYTES_MAX: u64 = 1 << 30;

/// Whether a done release needs keepers. It still does without any machine, since one may be about to join.
pub fn needs_keepers(manifest: &Manifest, members: &[Enrolment]) -> bool {
    if manifest.bytes > KEPT_BYTES_MAX || manifest.is_upgrade() {
        return false;
    }
    // The hubs keep what is for devices.
    let mut audience = members.iter().filter(|member| manifest.select.selects(member));
    match (audience.next(), audience.next()) {
        (Some(only), None) => !only.is_device(),
        (first, _) => first.is_none(),
    }
}

/// Returns voters, from the release's own environments as far as those have enough. Components differ in their keepers,
/// so that no machine of a large fleet has to keep them all.
pub fn keepers<'a>(manifest: &Manifest, members: impl IntoIterator<Item = &'a Enrolment>) -> Vec<NodeId> {
    let component = Digest::of(manifest.component.as_str().as_bytes());
    let mut ranked = Vec::new();
    for voter in members.into_iter().filter(|member| member.elector) {
        let is_foreign = !manifest.select.rings.contains(&voter.ring);
        let distance: [u8; 32] = std::array::from_fn(|index| voter.node.0[index] ^ component.0[index]);
        ranked.push((is_foreign, distance, voter.node));
    }
    ranked.sort_unstable();
    ranked.into_iter().take(KEEPERS).map(|(_, _, node)| node).collect()
}

#[cfg(test)]
mod tests {
    use groundswell_release::testing::enrolment;

    use super::*;
    use crate::environment;
    use crate::testing::release;

    fn members(rings: &[&str]) -> Vec<Enrolment> {
        let member = |(number, ring): (u8, &&str)| Enrolment {
            ring: (*ring).to_owned(),
            elector: true,
            ..enrolment(number)
        };
        (1..).zip(rings).map(member).collect()
    }

    fn shop() -> Manifest {
        Manifest::clone(&release("shop", 1, &environment("live"), "run = ['web']").manifest)
    }

    #[test]
    fn only_a_release_of_modest_size_for_at_most_one_machine_needs_keepers() {
        assert!(needs_keepers(&shop(), &members(&["test"])));
        assert!(needs_keepers(&shop(), &members(&["live", "test"])));
        assert!(!needs_keepers(&shop(), &members(&["live", "live"])));
        assert!(!needs_keepers(&Manifest { bytes: KEPT_BYTES_MAX + 1, ..shop() }, &members(&["live"])));
    }

    #[test]
    fn a_keeper_outlasts_the_replacement_of_any_machine() {
        let all = members(&["live", "test", "test", "test", "test", "test", "live"]);
        let (successor, before) = all.split_last().unwrap();
        let kept_by = keepers(&shop(), before);
        assert_eq!(kept_by[0], before[0].node);
        for lost in before {
            let after = before.iter().filter(|member| *member != lost).chain([successor]);
            assert!(keepers(&shop(), after).iter().any(|keeper| kept_by.contains(keeper)));
        }
    }
}

//! Finds the releases that 0.5.0 has signed with open ports or trusted headers, and what a successor would take away.

use std::collections::BTreeSet;

use groundswell_application::Release;
use groundswell_release::definition::{Clients, Port, has_default_proxies};

use super::{Concern, lines};

/// Lists what these releases leave open without saying so.
pub(crate) fn in_force(releases: &[Release]) -> BTreeSet<Concern> {
    let mut concerns = BTreeSet::new();
    for release in releases {
        let definition = &release.definition;
        for port in definition.ports.iter().filter(|port| !port.address.ip().is_loopback()) {
            if definition.is_open_by_old_default(port) {
                concerns.insert(open_port(release, port));
            }
        }
        if definition.believes_all_clients() {
            concerns.insert(trusted_headers(release));
        }
    }
    concerns
}

/// Lists the clients that `new` could lose by its defaults, where it replaces `old`. Machines have moved the ports with
/// the names in `moved` to addresses that others can reach.
pub(crate) fn at_stake(new: &Release, old: &Release, moved: &BTreeSet<String>) -> BTreeSet<Concern> {
    let mut concerns = BTreeSet::new();
    for port in &new.definition.ports {
        let Some(before) = old.definition.counterpart_of(port) else { continue };
        let gets_default = old.definition.is_open_by_old_default(before)
            && new.definition.clients.get(&port.name) == Some(&Clients::ByDefault);
        let stays_outward = [before, port].iter().all(|port| !port.address.ip().is_loopback());
        if gets_default && (stays_outward || moved.contains(&port.name)) {
            concerns.insert(open_port(new, port));
        }
    }
    if old.definition.believes_all_clients()
        && new.manifest.definition.as_deref().is_some_and(has_default_proxies)
    {
        concerns.insert(trusted_headers(new));
    }
    concerns
}

fn open_port(release: &Release, port: &Port) -> Concern {
    Concern {
        what: format!(
            "port {} of {} is open to everyone who reaches it, by an old default",
            port.address.port(),
            release.component()
        ),
        remedy: format!(
            "{}, write `{}` to admit only its environment, or `{}` to keep it open",
            lines::place(release),
            lines::from(release, port, "environment"),
            lines::from(release, port, "everyone")
        ),
    }
}

fn trusted_headers(release: &Release) -> Concern {
    Concern {
        what: format!(
            "{} believes X-Forwarded-For and the like from any client, by an old default",
            release.component()
        ),
        remedy: format!(
            "{}, write `{}` if clients connect directly, or list your proxies, as in `{}`",
            lines::place(release),
            lines::trusted_proxies(release, "[]"),
            lines::trusted_proxies(release, "[\"10.0.0.5\"]")
        ),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use groundswell_application::Stage;
    use groundswell_protocol::trust::manifest::Manifest;
    use groundswell_release::definition::text_for_new_release;
    use groundswell_release::rollback::PastRelease;
    use groundswell_release::testing::{released, small_fleet};

    use super::*;

    fn release(definition: String) -> Release {
        let (keys, bundle) = small_fleet();
        let sample = PastRelease::of(released(&bundle, "db", &keys.release).1, &bundle).unwrap();
        let manifest = Manifest { definition: Some(definition), ..Manifest::clone(&sample.manifest) };
        Release::new(sample.rollout, Arc::new(manifest), Stage::Done)
    }

    fn old(keys: &str) -> Release {
        release(format!("run = ['db']\n{keys}"))
    }

    fn new(keys: &str) -> Release {
        release(text_for_new_release(&format!("run = ['db']\n{keys}")))
    }

    #[test]
    fn each_line_that_is_shown_settles_the_question() {
        let keys = "ports.http = { address = 80, opened_by = 'proxy' }";
        let concerns = Vec::from_iter(at_stake(&new(keys), &old(keys), &BTreeSet::new()));
        assert_eq!(concerns, Vec::from_iter(in_force(&[old(keys)])));
        let [headers, port] = &concerns[..] else { panic!("{concerns:?}") };
        for choice in [1, 3] {
            let [first, second] = [headers, port].map(|found| found.remedy.split('`').nth(choice).unwrap());
            let settled = new(&format!("{first}\n{second}"));
            assert_eq!(settled.definition.ports.len(), 1, "{first}\n{second}");
            assert_eq!(at_stake(&settled, &old(keys), &BTreeSet::new()), BTreeSet::new());
            assert_eq!(in_force(&[settled]), BTreeSet::new());
        }
    }

    #[test]
    fn nothing_is_asked_about_a_port_that_no_other_machine_has_reached() {
        let keys = "ports.db = '127.0.0.1:1'";
        assert!(at_stake(&new(keys), &old(keys), &BTreeSet::new()).is_empty());
        assert!(at_stake(&new("ports.db = 1"), &old(keys), &BTreeSet::new()).is_empty());
        assert!(at_stake(&new("ports.db = 1"), &new("ports.db = 1"), &BTreeSet::new()).is_empty());
        assert_eq!(at_stake(&new(keys), &old(keys), &["db".to_owned()].into()).len(), 1);
    }
}

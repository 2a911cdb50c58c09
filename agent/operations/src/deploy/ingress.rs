//! Finds before signing who will be able to connect, and what is doubtful about that.

use groundswell_application::{Fleet, Release};

use super::parts::Contents;
use super::session::Session;
use crate::ingress::{Concern, clients, machines, old_defaults};

/// The fleet as a deployment leaves it.
pub(super) struct Outlook {
    /// The parts that have not changed count too, since they stay open.
    pub(super) releases: Vec<Release>,
    after: Fleet,
}

impl Outlook {
    pub(super) fn of(contents: &Contents, before: &Fleet) -> Self {
        let mut after = before.clone();
        let mut releases = Vec::new();
        for part in &contents.built {
            after.insert(part.release.clone());
            releases.push(part.release.clone());
        }
        for component in &contents.unchanged {
            releases.extend(before.present(component, &contents.audience).into_iter().cloned());
        }
        Self { releases, after }
    }

    /// Returns those that follow from the definitions alone.
    pub(super) fn concerns(&self, before: &Fleet) -> Vec<Concern> {
        let Self { releases, after } = self;
        let concerns = [
            old_defaults::in_force(releases),
            clients::unknown(releases, after),
            clients::shut_out(before, after),
            &clients::sharing_a_user(after) - &clients::sharing_a_user(before),
        ];
        concerns.into_iter().flatten().collect()
    }
}

/// Returns the concerns about machines that cannot filter packets.
pub(super) fn ask_machines(contents: &Contents, session: &Session) -> Vec<Concern> {
    let Outlook { releases, after } = Outlook::of(contents, &session.model);
    let names = session.context.names();
    let mut concerns = Vec::from_iter(machines::unprotected(&releases, session.agent(), &names));
    for release in &releases {
        concerns.extend(machines::unfiltered_clients(release, &after, session.agent(), &names));
    }
    concerns
}

//! Refuses to unpack a copy, since snapshots need Linux.

#![cfg(not(target_os = "linux"))]

use groundswell_api::calls::tar::Contents;
use groundswell_release::problem::Problem;
use groundswell_state::copies::store::Source;

use crate::transit::destination::Destination;

impl super::Unpacking<'_> {
    pub(in crate::snapshot) fn write(&self, _: &[&dyn Source], _: Destination) -> Result<Contents, Problem> {
        let todo = "run this command on Linux, or leave out --to and restore it in place";
        Err(Problem::usage("nothing was written", "only Linux can unpack a copy", todo))
    }
}

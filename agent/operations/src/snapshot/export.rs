//! `swell snapshot export` and `restore --to`: write state to this computer. They change no machine's data.

use groundswell_api::calls::tar::Contents;
use groundswell_release::keys::AnySigner;
use groundswell_release::problem::Problem;
use groundswell_state::copies::member::Member;
use groundswell_state::copies::store::Source;
use groundswell_state::copies::{Cipher, StateCopy};
use groundswell_state::restore_points::{Kept, Point};

use super::choice::{Moment, Subject};
use super::points::Points;
use super::unpacking::Unpacking;
use crate::context::Context;
use crate::copies::RecoveryKey;
use crate::courier::{Authority, Courier};
use crate::transit::Site;
use crate::transit::destination::{Destination, Output};
use crate::transit::places::Keeping;
use crate::transit::stream::{self, Stream};

const NAME_THE_KEY: &str = "name it with --recovery-key";

pub struct Exported {
    /// Such as "the state of web on web-1".
    pub subject: String,
    pub contents: Contents,
}

/// Writes a snapshot, by default a new one.
pub fn export(
    subject: &Subject,
    snapshot: Option<u64>,
    output: &Output,
    recovery: &RecoveryKey,
    context: &Context,
) -> Result<Exported, Problem> {
    let destination = Destination::prepare(output)?;
    let daemon = &context.daemon()?;
    let (site, _) = subject.locate(daemon, context)?;
    let described = stream::subject(&site, &subject.scope);
    let what = &format!("cannot export {described}");
    let key: AnySigner = Box::new(recovery.unlock(what, NAME_THE_KEY, context)?);
    let courier = Courier { context, daemon, authority: Authority::Key(&key), what };
    let contents = Stream::new(site, subject.scope.clone())?.export(snapshot, destination, courier)?;
    Ok(Exported { subject: described, contents })
}

pub struct WrittenPoint {
    pub points: Points,
    pub point: Point,
    pub taken_from: String,
    pub contents: Contents,
}

/// Writes the restore point of that time.
pub fn write_point(moment: &Moment, output: &Output, context: &Context) -> Result<WrittenPoint, Problem> {
    let Moment { subject: Subject { component, scope, .. }, recovery, .. } = moment;
    let daemon = &context.daemon()?;
    let past = moment.gather(daemon, context)?;
    past.note_warnings(context);
    let point = past.choose(moment.at)?.clone();
    // Neither of these would be better with another place.
    Destination::prepare(output)?;
    let key: AnySigner = Box::new(recovery.unlock(&past.what(), NAME_THE_KEY, context)?);

    let unpack = |copy: &StateCopy, sources: &[&dyn Source], destination| {
        let cipher = Cipher::new(&recovery.secret(&copy.head, context)?);
        Unpacking { copy, cipher, scope, output, context }.write(sources, destination)
    };
    let write = |place: &Keeping| {
        let destination = Destination::prepare(output)?;
        match &place.kept {
            Kept::Snapshot { id, .. } => {
                let site = Site::new(component, place.keeper(&past.what())?);
                let what = &format!("cannot export {}", stream::subject(&site, scope));
                let courier = Courier { context, daemon, authority: Authority::Key(&key), what };
                Stream::new(site, scope.clone())?.export(Some(*id), destination, courier)
            }
            Kept::Members(found) => {
                let holders =
                    Vec::from_iter(found.holders.iter().map(|node| Member { line: daemon, node: *node }));
                let sources = Vec::from_iter(holders.iter().map(|holder| holder as &dyn Source));
                unpack(&found.copy, &sources, destination)
            }
            Kept::Backup(copy) => {
                let backup = past.backup.as_ref().expect("BUG: the copy was found in the backup");
                unpack(copy, &[&*backup.source(copy)?], destination)
            }
        }
    };
    // What has gone into a pipe cannot be taken back.
    let goes_on = |_: &Problem| matches!(output, Output::Path(_));
    let places = past.places_of(&point);
    let (place, contents) = places.try_each(component, goes_on, context, write)?;
    Ok(WrittenPoint { points: past.points, point, taken_from: place.description.clone(), contents })
}

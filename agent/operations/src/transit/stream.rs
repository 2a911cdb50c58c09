//! Moves state between this computer and any machine as an encrypted tar stream, through any agent.

use std::io;

use groundswell_api::calls::Request;
use groundswell_api::calls::permit::Order;
use groundswell_api::calls::request::Obey;
use groundswell_api::calls::tar::{Contents, ImportRules, Imported, Scope, TarFrame, TarOrder, TarStep};
use groundswell_release::encryption::sealing::seal;
use groundswell_release::keys;
use groundswell_release::problem::Problem;
use groundswell_state::copies::Cipher;
use groundswell_state::copies::frames::{FRAME_BYTES, FrameReader, FrameWriter, transfer_id};
use groundswell_units::formatting::literal;

use super::Site;
use super::destination::Destination;
use super::source::Source;
use crate::context::Context;
use crate::courier::Courier;
use crate::incomplete;
use crate::risks::Risk;

/// One stream to or from a machine.
pub struct Stream {
    site: Site,
    scope: Scope,
    secret: [u8; 32],
}

/// Returns words like "the state of web on web-1".
pub fn subject(site: &Site, scope: &Scope) -> String {
    match scope {
        Scope::Whole => format!("the state of {site}"),
        Scope::Volume(name) => format!("the volume {name} of {site}"),
        Scope::Folder(path) => format!("the directory {path} of {site}"),
    }
}

/// Returns what the snapshot itself lacks. All else that an export lacks is a directory, named by its absolute path.
fn gap_in(contents: &Contents) -> Option<&String> {
    contents.lacks.iter().find(|lack| !lack.starts_with('/'))
}

pub(crate) fn alert_of_lacks(contents: &Contents, context: &Context) {
    for lack in &contents.lacks {
        let remedy = if gap_in(contents) == Some(lack) { "" } else { "; export that with --folder" };
        context.observer.alert(&format!("this lacks {}{remedy}", literal(lack)));
    }
}

impl Stream {
    /// The machine must be from a verified member list, since the secret is sealed for its key.
    pub fn new(site: Site, scope: Scope) -> Result<Self, Problem> {
        Ok(Self { site, scope, secret: keys::generate()?.seed() })
    }

    pub(super) fn upload(&self, source: &mut Source, courier: Courier<'_>) -> Result<(), Problem> {
        self.order::<()>(TarStep::Upload, "preparing the upload", courier)?;
        let meter = courier.context.observer.meter();
        let mut failure = None;
        let mut frames = FrameWriter::new(Cipher::new(&self.secret), |number, frame| {
            meter.set_bytes("sending", number * FRAME_BYTES as u64, None);
            self.exchange(number, frame, &mut failure, courier).map(drop)
        });
        let sent = source.write_to(&mut frames).and_then(|()| frames.finish());
        let Err(error) = sent else { return Ok(()) };
        let todo = "check the source; the state is as it was";
        Err(failure.unwrap_or_else(|| Problem::bad_input(courier.what, error, todo)))
    }

    pub(super) fn import(&self, rules: ImportRules, courier: Courier<'_>) -> Result<Imported, Problem> {
        self.order(TarStep::Import { rules }, "putting it in place", courier)
    }

    /// Writes a snapshot to `destination`, by default a new one.
    pub fn export(
        &self,
        snapshot: Option<u64>,
        destination: Destination,
        courier: Courier<'_>,
    ) -> Result<Contents, Problem> {
        let context = courier.context;
        let contents: Contents =
            self.order(TarStep::Export { snapshot }, "preparing the snapshot", courier)?;
        if let Some(lacks) = gap_in(&contents)
            && !context.accepts(Risk::LostData)
        {
            return Err(incomplete::refusal(courier.what, "its snapshot", lacks));
        }
        alert_of_lacks(&contents, context);

        let total = contents.bytes;
        let meter = context.observer.meter();
        let mut failure = None;
        let mut frames = FrameReader::new(Cipher::new(&self.secret), |number| {
            meter.set_bytes("fetching", total.min(number * FRAME_BYTES as u64), Some(total));
            self.exchange(number, Vec::new(), &mut failure, courier)
        });
        let written = destination.fill(&mut frames);
        drop(frames);
        written.map_err(|problem| failure.unwrap_or(problem))?;
        Ok(contents)
    }

    fn order<A>(&self, step: TarStep, label: &str, courier: Courier<'_>) -> Result<A, Problem>
    where
        Obey<A>: Request<Answer = A>,
    {
        let Site { component, machine } = &self.site;
        let Some(sealed_secret) = seal(&self.secret, &machine.node) else {
            return Err(Problem::bad_input(
                courier.what,
                "its id is not a valid key",
                "name another machine",
            ));
        };
        let order = TarOrder { component: component.clone(), scope: self.scope.clone(), sealed_secret, step };
        courier.give(machine, Order::Tar { order }, label)
    }

    /// Makes the call for one frame. It notes a `failure`, since the libraries above it would blame the local file.
    fn exchange(
        &self,
        number: u64,
        frame: Vec<u8>,
        failure: &mut Option<Problem>,
        courier: Courier<'_>,
    ) -> io::Result<Vec<u8>> {
        let machine = &self.site.machine;
        let request = TarFrame { transfer: transfer_id(&Cipher::new(&self.secret)), number, bytes: frame };
        courier.daemon.ask_for_bytes(machine.node, &request).map_err(|error| {
            *failure = Some(courier.call_error(machine, &error));
            io::Error::other(error)
        })
    }
}

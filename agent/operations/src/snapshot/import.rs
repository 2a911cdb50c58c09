//! `swell snapshot import`: replaces a component's state with files from this computer.

use std::cell::RefCell;

use groundswell_api::calls::tar::ImportRules;
use groundswell_protocol::trust::policy::RoleName;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::keys::AnySigner;
use groundswell_release::problem::Problem;
use groundswell_release::signers::choose_signers;

use super::Subject;
use crate::context::Context;
use crate::courier::{Authority, Courier};
use crate::operation::Operation;
use crate::transit::source::Source;
use crate::transit::stream::{self, Stream};
use crate::transit::{Data, Executor, Record, Site, Step};

pub struct Import {
    pub subject: Subject,
    /// It may be a pipe, which is read once.
    pub source: RefCell<Source>,
    /// What the operator has called the source.
    pub source_name: String,
    pub rules: ImportRules,
}

pub struct Facts {
    site: Site,
    bundle: FleetBundle,
    keys: Vec<AnySigner>,
}

impl Import {
    /// Returns words like "the state of web on web-1".
    pub fn describe(&self, facts: &Facts) -> String {
        stream::subject(&facts.site, &self.subject.scope)
    }

    fn what(&self, facts: &Facts) -> String {
        format!("cannot import {}", self.describe(facts))
    }
}

impl Operation for Import {
    type Facts = Facts;
    type Plan = Vec<Step>;
    type Outcome = Record;

    fn gather(&self, context: &Context) -> Result<Facts, Problem> {
        let (site, bundle) = self.subject.locate(&context.daemon()?, context)?;
        Ok(Facts { site, bundle, keys: context.keys(RoleName::Enrol)? })
    }

    fn plan(&self, facts: &Facts) -> Result<Vec<Step>, Problem> {
        choose_signers(facts.bundle.newest_policy(), RoleName::Enrol, &facts.keys, &self.what(facts))?;
        let mut steps = vec![Step::Upload];
        steps.extend(Step::restore(facts.site.clone(), Data::Upload(self.rules)));
        Ok(steps)
    }

    fn apply(&self, steps: &Vec<Step>, facts: &mut Facts, context: &Context) -> Result<Record, Problem> {
        let daemon = &context.daemon()?;
        let stream = Stream::new(facts.site.clone(), self.subject.scope.clone())?;
        let mut source = self.source.borrow_mut();
        let authority = Authority::Enrol(facts.bundle.newest_policy(), &facts.keys);
        let what = &self.what(facts);
        let mut executor = Executor::new(Courier { context, daemon, authority, what });
        executor.upload = Some((&stream, &mut source));
        executor.run(steps)
    }
}

//! What a deployment works with: the fleet, its agent, and a folder for all that it makes on the way.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fs::File;
use std::path::{Path, PathBuf};

use groundswell_api::calls::{Call, Platform};
use groundswell_project::Targets;
use groundswell_project::image::{Wanted, cache};
use groundswell_protocol::node::Status;
use groundswell_protocol::trust::builds::Builds;
use groundswell_protocol::trust::census::Enrolment;
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::policy::FleetId;
use groundswell_release::audiences::{self, describe};
use groundswell_release::bundle::FleetBundle;
use groundswell_release::fleet::FleetDirectory;
use groundswell_release::problem::Problem;
use groundswell_release::unfinished;
use groundswell_terminal::failure::{CliError, Code};
use groundswell_units::formatting::truncated_list;
use tempfile::TempDir;

use super::{FleetArgs, UNDEPLOYED};
use crate::context::Context;
use crate::daemon::Daemon;
use crate::release::acceptance::machines_to_ask;
use crate::release::newest_documents;
use crate::release::predecessors::Predecessors;
use crate::release::released_files::Holders;

const FLEET_VARIABLE: &str = "SWELL_FLEET";
const LABELS_SHOWN: usize = 8;

pub(super) struct Session {
    pub(super) context: Context,
    pub(super) daemon: Daemon,
    pub(super) fleet: FleetBundle,
    /// As it was at the start.
    pub(super) node: Status,
    project: PathBuf,
    scratch: TempDir,
    _in_use: Option<File>,
    /// The copies of the project.
    trees: RefCell<Vec<PathBuf>>,
}

pub(super) fn parse_fleet(text: &str) -> Result<FleetId, &'static str> {
    let id = text.trim().to_lowercase().parse();
    id.map(FleetId).map_err(|_| "a fleet's id is 64 hexadecimal digits, as `swell fleet show` prints them")
}

impl Session {
    /// The fleet directory may also be in the `project`, or beside it.
    pub(super) fn open(
        args: &FleetArgs,
        project: &Path,
        has_images: bool,
        context: &Context,
    ) -> Result<Self, CliError> {
        let parent = if has_images { cache::folder()? } else { std::env::temp_dir() };
        let scratch = match has_images {
            // Beside the cache, its files are only linked.
            true => unfinished::folder(&parent).map(|(folder, lock)| (folder, Some(lock))),
            false => tempfile::Builder::new().prefix("swell-deploy-").tempdir().map(|folder| (folder, None)),
        };
        let (scratch, in_use) = scratch.map_err(|error| Problem::writing(&parent, &error))?;
        let of_variable =
            std::env::var(FLEET_VARIABLE).ok().filter(|text| !text.is_empty()).map(|text| parse_fleet(&text));
        let id = args.fleet.map(Ok).or(of_variable).transpose().map_err(|why| {
            CliError::new(Code::Usage, format!("cannot use ${FLEET_VARIABLE}"), why, "correct it")
        })?;
        let inside = FleetDirectory::at(&project.join("fleet"));
        let mut context = match !context.has_directory() && inside.bundle_path().exists() {
            true => context.with_directory(inside),
            false => context.beside(project),
        };
        if !context.has_directory() && id.is_none() {
            let todo = "name the fleet directory with --dir, or the fleet's id with --fleet; `swell fleet init` founds a fleet";
            return Err(CliError::new(Code::NotFound, UNDEPLOYED, "no fleet is known here", todo));
        }
        let daemon = context.daemon()?;
        let of_agent = daemon.bundle()?;
        if id.is_some_and(|id| id != of_agent.fleet()) {
            let why = format!("the agent belongs to the fleet {}", of_agent.fleet().0);
            return Err(CliError::new(
                Code::Refused,
                UNDEPLOYED,
                why,
                "check the fleet's id, and the agent's address",
            ));
        }
        if !context.has_directory() {
            // The id is the digest of the first policy, from which all later documents are verified.
            context = context.with_directory(FleetDirectory::at(scratch.path()));
            of_agent.write(&context.directory.bundle_path())?;
        }
        let fleet = newest_documents(context.directory.read_bundle()?, &daemon)?;
        Ok(Self {
            node: daemon.settled_status()?.node,
            context,
            daemon,
            fleet,
            project: project.to_owned(),
            scratch,
            _in_use: in_use,
            trees: RefCell::default(),
        })
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.scratch.path().join(name)
    }

    /// A new one with each call.
    pub(super) fn new_tree(&self) -> PathBuf {
        let mut trees = self.trees.borrow_mut();
        let path = self.path(&format!("{}-tree", trees.len()));
        trees.push(path.clone());
        path
    }

    /// Whether the fleet directory is only a copy for this run.
    pub(super) fn has_no_directory(&self) -> bool {
        self.context.directory.bundle_path().starts_with(self.scratch.path())
    }

    /// The copy of the project is gone by the time that anybody reads it.
    pub(super) fn with_project_paths(&self, text: &str) -> String {
        let project = self.project.display().to_string();
        self.trees
            .borrow()
            .iter()
            .fold(text.to_owned(), |text, tree| text.replace(&tree.display().to_string(), &project))
    }

    /// For what `swell release build` would say.
    pub(super) fn reword(&self, CliError { what, why, todo, code }: CliError) -> CliError {
        let todo = todo.replace("build with --end-service", "use `swell component remove`");
        let [what, why, todo] = [what, why, todo].map(|text| self.with_project_paths(&text));
        CliError { what, why, todo, code }
    }

    pub(super) fn predecessors(&self, component: &ComponentName, audience: &Select) -> Predecessors<'_> {
        let holders = Holders { local: &[], agent: Some((&self.daemon, &self.node)) };
        Predecessors::find((component, audience), &self.fleet, holders, &[])
    }

    /// The one that is named, or else the one that the component has. A forgotten option must not reach production.
    pub(super) fn audience(&self, args: &FleetArgs, component: &ComponentName) -> Result<Select, CliError> {
        let mut audience = args.audience.select();
        if audience.is_everybody() && !args.everywhere {
            // One that was stopped shows as well whom the component is meant for.
            let all = audiences::newest_for_members(&self.node, component, &audience, |_| true);
            let rings = self.values_of(|one| Some(&one.ring));
            let doubt = match &all[..] {
                [] if rings.len() > 1 => Some(format!(
                    "{component} is new, and the fleet has the environments {}",
                    truncated_list(&rings, LABELS_SHOWN)
                )),
                [] | [_] => None,
                _ => {
                    let names: Vec<String> = all.iter().map(|one| describe(&one.select)).collect();
                    Some(format!("{component} has releases for {}", names.join(", and for ")))
                }
            };
            if let Some(why) = doubt {
                return Err(CliError::new(
                    Code::Usage,
                    UNDEPLOYED,
                    why,
                    "choose with --ring, --zone, --class or --label, or add --everywhere",
                ));
            }
            audience = all.first().map(|one| one.select.clone()).unwrap_or_default();
        }
        self.with_members(audience)
    }

    /// Refuses one that no machine is in.
    pub(super) fn with_members(&self, audience: Select) -> Result<Select, CliError> {
        if audiences::members(&self.node, &audience).next().is_some() {
            return Ok(audience);
        }
        let named = |is_named: &[String], what: &str, values: Vec<&String>| {
            (!is_named.is_empty()).then(|| match &values[..] {
                [] => format!("none has the label {what}"),
                _ => format!("their {what} is {}", truncated_list(&values, LABELS_SHOWN)),
            })
        };
        let own = audience
            .labels
            .iter()
            .map(|(key, wanted)| named(wanted, key, self.values_of(|one| one.description.labels.get(key))));
        let there_are: Vec<String> = [
            named(&audience.rings, "environment", self.values_of(|one| Some(&one.ring))),
            named(&audience.zones, "zone", self.values_of(|one| Some(&one.zone))),
            named(&audience.classes, "class", self.values_of(|one| Some(&one.class))),
        ]
        .into_iter()
        .chain(own)
        .flatten()
        .collect();
        let why = format!("no machine is in {}; {}", describe(&audience), there_are.join("; "));
        Err(CliError::new(
            Code::NotFound,
            UNDEPLOYED,
            why,
            "check the spelling, or label machines with `swell fleet enrol MACHINE --labels KEY=VALUE`",
        ))
    }

    /// Those of one label among the members, each once.
    fn values_of(&self, label: impl Fn(&Enrolment) -> Option<&String>) -> Vec<&String> {
        let all: BTreeSet<_> =
            self.node.members.iter().filter_map(|member| label(&member.enrolment)).collect();
        all.into_iter().collect()
    }

    /// In a large fleet, as far as a sample of each class shows them. While a machine is silent, the platforms of the
    /// release before count too.
    pub(super) fn targets(&self, component: &ComponentName, audience: &Select) -> Result<Targets, CliError> {
        let nodes = machines_to_ask(&self.node, audience);
        let answers = self.daemon.call_each::<Platform>(&nodes, &Call::Platform);
        let found: BTreeSet<&Platform> =
            answers.iter().filter_map(|(_, answer)| answer.as_ref().ok()).collect();
        if found.is_empty() {
            let why = answers
                .iter()
                .find_map(|(_, answer)| answer.as_ref().err())
                .map_or("all are off".to_owned(), ToString::to_string);
            let why = format!("it must be built for its machines, and none says what it is: {why}");
            return Err(CliError::new(
                Code::Unreachable,
                UNDEPLOYED,
                why,
                "start one, or update its agent; `swell status` shows them",
            ));
        }
        let has_unknown = answers.iter().filter(|(_, answer)| answer.is_ok()).count()
            < audiences::members(&self.node, audience).count();
        let before = self.predecessors(component, audience).in_force;
        let had = before
            .iter()
            .filter(|_| has_unknown)
            .flat_map(|one| &one.manifest.builds)
            .flat_map(Builds::platforms);
        let known = found.iter().map(|one| one.name()).chain(had.cloned()).collect();
        Ok(Targets {
            machines: found.into_iter().cloned().collect(),
            platforms: Wanted { known, has_unknown },
        })
    }
}

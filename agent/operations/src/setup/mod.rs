//! Sets machines up over SSH: installs the agent, joins them to the fleet and admits them.
//!
//! | module | job |
//! |---|---|
//! | `program` | the program that a machine gets; [`crate::provision`] has its survey and its packages |
//! | `install` | changes it, whole or not at all |
//! | `network` | where it finds the fleet, and which ports are blocked |
//! | `admission` | signs it into the member list |
//!
//! Each step can be repeated, so the same command finishes what an interruption has left.

mod admission;
mod install;
mod network;
mod program;

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use groundswell_config::permission::Permission;
use groundswell_explain::outline::Outline;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::names::is_label;
use groundswell_protocol::trust::policy::RoleName;
use groundswell_release::joining::peer::DEFAULT_PORT;
use groundswell_release::joining::{PEERS_MAX, Token};
use groundswell_release::labels::LabelChanges;
use groundswell_release::problem::Problem;
use groundswell_release::signers::choose_signers;
use groundswell_units::formatting::truncated_list;
use serde::Serialize;

pub use self::install::UNIT_HEADING;
use self::install::{Installation, Joined};
use self::program::Program;
use crate::context::Context;
use crate::doctor;
use crate::fleet::init::{CreateFleet, CreatedFleet};
use crate::fleet::token::{Invitee, Terms};
use crate::operation::{Operation, Plan};
use crate::provision::at_once::{combine, on_each, together};
use crate::provision::packages::{self, Package};
use crate::provision::survey::{Survey, survey_all};
use crate::remote::Destination;
use crate::remote::shell::Shell;

/// A machine whose connection was lost can still be admitted for this long.
const TOKEN_LIFETIME: Duration = Duration::from_secs(86_400);
const NAMES_SHOWN: usize = 8;

/// The request to make machines members.
pub struct AddMachines {
    pub destinations: Vec<Destination>,
    /// The fleet to create first, once the machines are known to be fit.
    pub new_fleet: Option<CreateFleet>,
    pub labels: Vec<LabelChanges>,
    /// These are words of `swell join --allow`.
    pub allow: Vec<String>,
    pub no_elector: bool,
    pub separate_state: bool,
    /// The machines ask these too, besides the agent's own addresses.
    pub peers: Vec<String>,
    /// The directory or URL of a release, whose program they get in the place of this one.
    pub release: Option<String>,
}

pub struct Facts {
    machines: Vec<Machine>,
    /// There is one for each processor among the machines that have no agent.
    programs: BTreeMap<String, Program>,
    /// There are none if the fleet has no member yet.
    agent_addresses: Option<Vec<String>>,
}

struct Machine {
    shell: Shell,
    survey: Survey,
}

pub struct SetupPlan {
    new_fleet: Option<String>,
    /// Each of [`Facts::machines`] has one, in that order.
    machines: Vec<PlannedMachine>,
}

struct PlannedMachine {
    name: String,
    /// Where its program comes from, unless it keeps its own.
    origin: Option<String>,
    packages: Vec<&'static str>,
}

pub struct Added {
    pub created: Option<CreatedFleet>,
    pub members: Vec<Member>,
    pub warnings: Vec<Warning>,
    /// It names the machines that are no members, or cannot take part.
    pub failure: Option<Problem>,
}

#[derive(Serialize)]
pub struct Member {
    pub name: String,
    pub node: NodeId,
    pub agent: String,
    pub is_new: bool,
}

#[derive(Serialize)]
pub struct Warning {
    pub what: String,
    pub remedy: Option<String>,
}

impl Plan for SetupPlan {
    fn outline(&self) -> Outline {
        let mut steps = Vec::from_iter(self.new_fleet.iter().map(|name| format!("create  the fleet {name}")));
        let are_alike = |first: &PlannedMachine, second: &PlannedMachine| {
            first.origin == second.origin && first.packages == second.packages
        };
        for alike in self.machines.chunk_by(are_alike) {
            let PlannedMachine { origin, packages, .. } = &alike[0];
            let names: Vec<&String> = alike.iter().map(|machine| &machine.name).collect();
            steps.push(format!("join    {}", truncated_list(&names, NAMES_SHOWN)));
            if let Some(origin) = origin {
                steps.push(format!("install /usr/bin/swell {origin}, its two units, and /etc/groundswell"));
            }
            if !packages.is_empty() {
                steps.push(format!("install the packages {}", packages.join(", ")));
            }
        }
        Outline { steps, ..Outline::default() }
    }
}

impl Operation for AddMachines {
    type Facts = Facts;
    type Plan = SetupPlan;
    type Outcome = Added;

    fn gather(&self, context: &Context) -> Result<Facts, Problem> {
        let mut fleet = None;
        let mut agent_addresses = None;
        if self.new_fleet.is_none() {
            let bundle = context.directory.read_bundle()?;
            let keys = context.keys(RoleName::Enrol)?;
            choose_signers(bundle.newest_policy(), RoleName::Enrol, &keys, "cannot admit machines")?;
            fleet = Some(bundle.fleet());
            if bundle.census().is_some() {
                agent_addresses = Some(addresses_of_agent(context)?);
            }
        }

        let mut destinations = Vec::new();
        for destination in &self.destinations {
            if !destinations.contains(destination) {
                destinations.push(destination.clone());
            }
        }
        let machines = survey_all(&destinations, &*context.observer).into_iter().map(|(shell, survey)| {
            let what = refusal_of(&shell);
            let survey = survey.map_err(|error| error.to_problem(&what, &shell.destination))?;
            survey.check(fleet, &what)?;
            Ok(Machine { shell, survey })
        });
        let machines = together(machines.collect())?;
        refuse_repeats(&machines)?;
        let programs = self.find_programs(&machines, context)?;
        Ok(Facts { machines, programs, agent_addresses })
    }

    fn plan(&self, facts: &Facts) -> Result<SetupPlan, Problem> {
        let mut wanted = Package::BASE.to_vec();
        if self.allow.iter().any(|word| word.parse().is_ok_and(|word: Permission| word.is_for_containers())) {
            wanted.push(Package::ENGINE);
        }
        let machines = facts.machines.iter().map(|machine| {
            let Machine { shell, survey } = machine;
            let what = refusal_of(shell);
            let program = facts.program_for(machine);
            if let Some(program) = program {
                program.check(survey, &what)?;
                survey.check_space(program.size(), &what)?;
            }
            let missing: Vec<Package> =
                wanted.iter().copied().filter(|package| survey.lacks(*package)).collect();
            Ok(PlannedMachine {
                name: machine.name_among(&facts.machines),
                origin: program.map(|program| program.origin.clone()),
                packages: packages::names_for(survey.manager(), &missing, &what)?,
            })
        });
        let new_fleet = self.new_fleet.as_ref().map(|fleet| fleet.name.clone());
        Ok(SetupPlan { new_fleet, machines: together(machines.collect())? })
    }

    fn apply(&self, plan: &SetupPlan, facts: &mut Facts, context: &Context) -> Result<Added, Problem> {
        let mut added = Added { created: None, members: Vec::new(), warnings: Vec::new(), failure: None };
        if let Some(fleet) = &self.new_fleet {
            added.created = Some(fleet.apply(&fleet.plan(&())?, &mut (), context)?);
        }
        let pairs = facts.machines.iter().zip(&plan.machines);
        let installations: Vec<_> = pairs.map(|(machine, plan)| Installation { machine, plan }).collect();
        // The keys exist by now, which the report must say whatever else happens.
        added.failure = self.set_up(&installations, facts, &mut added, context).err();
        Ok(added)
    }

    /// Looking again would make ssh repeat its questions, and the scripts check what they rely on.
    fn refresh(&self, _: &mut Facts, _: &Context) -> Result<(), Problem> {
        Ok(())
    }
}

impl AddMachines {
    fn find_programs(
        &self,
        machines: &[Machine],
        context: &Context,
    ) -> Result<BTreeMap<String, Program>, Problem> {
        let mut programs = BTreeMap::new();
        for survey in machines.iter().map(|machine| &machine.survey).filter(|survey| !survey.has_agent()) {
            let Entry::Vacant(entry) = programs.entry(survey.processor().to_owned()) else { continue };
            entry.insert(match &self.release {
                Some(release) => Program::of_release(release, survey.processor(), &*context.observer)?,
                None => Program::own()?,
            });
        }
        Ok(programs)
    }

    fn set_up(
        &self,
        installations: &[Installation<'_>],
        facts: &Facts,
        added: &mut Added,
        context: &Context,
    ) -> Result<(), Problem> {
        let first = installations[0].machine;
        let mut peers = self.peers.clone();
        for peer in facts.agent_addresses.clone().unwrap_or_else(|| network::addresses_of(first)) {
            if !peers.contains(&peer) && peers.len() < PEERS_MAX {
                peers.push(peer);
            }
        }
        let terms = Terms { machines: u32::try_from(installations.len()).unwrap_or(u32::MAX), peer: peers };
        let token = terms.issue(TOKEN_LIFETIME, Invitee::Member, context)?;

        let mut joined = Vec::new();
        let mut failures = Vec::new();
        for (installation, result) in
            installations.iter().zip(self.install(installations, facts, &token, context))
        {
            match result {
                Ok(report) => joined.push((installation, report)),
                Err(problem) => failures.push(problem),
            }
        }
        let mut context = context.clone();
        if facts.agent_addresses.is_none() {
            // All others ask the first machine, so without it there is no fleet to join.
            if !joined.first().is_some_and(|(installation, _)| std::ptr::eq(installation.machine, first)) {
                on_each(&joined, |(installation, report)| installation.undo(report));
                return Err(combine(failures));
            }
            let agent = first.shell.destination.to_string();
            context.remember_agent(&agent)?;
            context = context.with_agent(agent);
        }
        if !joined.is_empty() {
            let admission = self.admit(&joined, &terms.peer, added, &context);
            failures.extend(admission.unwrap_or_else(|problem| vec![problem]));
        }
        if failures.is_empty() { Ok(()) } else { Err(combine(failures)) }
    }

    fn install(
        &self,
        installations: &[Installation<'_>],
        facts: &Facts,
        token: &Token,
        context: &Context,
    ) -> Vec<Result<Joined, Problem>> {
        let spinner = context.observer.spinner("compressing the program");
        let compressed: BTreeMap<&str, Vec<u8>> = facts
            .programs
            .iter()
            .map(|(processor, program)| (processor.as_str(), program.compress()))
            .collect();
        drop(spinner);
        let program_of = |installation: &Installation<'_>| match installation.plan.origin {
            Some(_) => compressed[installation.machine.survey.processor()].as_slice(),
            None => &[],
        };

        let total: u64 = installations.iter().map(|installation| program_of(installation).len() as u64).sum();
        let sent = AtomicU64::new(0);
        let observer = &*context.observer;
        let spinner = Mutex::new(observer.spinner("setting the machines up"));
        let on_sent = |bytes| {
            let done = sent.fetch_add(bytes, Ordering::Relaxed) + bytes;
            if let Some(spinner) = &*spinner.lock().unwrap_or_else(PoisonError::into_inner) {
                spinner.set_label(&format!("setting the machines up: {} % sent", done * 100 / total));
            }
        };
        let allow = &self.allow;
        on_each(installations, |installation| {
            installation.run(program_of(installation), token, allow, &on_sent)
        })
    }

    /// Admits the machines and checks them. Returns the failures of single machines.
    fn admit(
        &self,
        joined: &[(&Installation<'_>, Joined)],
        peers: &[String],
        added: &mut Added,
        context: &Context,
    ) -> Result<Vec<Problem>, Problem> {
        let nodes: BTreeSet<NodeId> = joined.iter().map(|(_, report)| report.node).collect();
        let admitted = admission::admit(self, &nodes, context)?;
        added.warnings.extend(admitted.notes.iter().map(|note| Warning { what: note.clone(), remedy: None }));

        let mut failures = Vec::new();
        let mut members = Vec::new();
        let names = context.names();
        for (installation, report) in joined {
            // A member keeps its name, by whichever address it was reached.
            let name = names.name(&report.node).unwrap_or(&installation.plan.name);
            if admitted.unheard.contains(&report.node) && report.admitted {
                let todo = "run `swell leave` there, which stops its services and keeps their data; then run this again";
                let why = "it was a member, and has been retired";
                failures.push(Problem::refused(format!("cannot set up {name}"), why, todo));
                continue;
            }
            if admitted.unheard.contains(&report.node) {
                failures.push(describe_unheard(name, peers, installation.undo(report)));
                continue;
            }
            if admitted.silent.contains(&report.node) {
                let what = format!("{name} is a member, but cannot take part");
                let todo =
                    format!("open port {DEFAULT_PORT} for UDP and TCP, and see `swell status --links`");
                failures.push(Problem::unreachable(what, "it does not answer the fleet", todo));
            }
            let is_new = !admitted.known.contains(&report.node);
            if !is_new && !self.labels.is_empty() {
                let what = format!("{name} was a member already, and keeps its labels");
                let remedy = Some(format!("change them with `swell fleet enrol {name} --labels`"));
                added.warnings.push(Warning { what, remedy });
            }
            let destination = &installation.machine.shell.destination;
            context.note_reached(destination, report.node);
            added.members.push(Member {
                name: name.to_owned(),
                node: report.node,
                agent: destination.to_string(),
                is_new,
            });
            members.push((*installation, report));
        }
        added.warnings.extend(check(&members, context));
        Ok(failures)
    }
}

impl Facts {
    fn program_for(&self, machine: &Machine) -> Option<&Program> {
        if machine.survey.has_agent() {
            return None;
        }
        self.programs.get(machine.survey.processor())
    }
}

impl Machine {
    /// Prefers the name that the user has typed, since providers give many machines the same host name.
    fn name_among(&self, all: &[Self]) -> String {
        let destination = &self.shell.destination;
        let host = destination.host();
        let shares_host = all.iter().filter(|other| other.shell.destination.host() == host).count() > 1;
        if !shares_host && host != "localhost" && host.parse::<IpAddr>().is_err() && is_label(host) {
            return host.to_owned();
        }
        let own = self.survey.host_name();
        let shares_own = all.iter().filter(|other| other.survey.host_name() == own).count() > 1;
        if !shares_own && own != "localhost" && is_label(own) {
            return own.to_owned();
        }
        destination.port().map_or_else(|| host.to_owned(), |port| format!("{host}-{port}"))
    }
}

fn refuse_repeats(machines: &[Machine]) -> Result<(), Problem> {
    for (index, machine) in machines.iter().enumerate() {
        if let Some(same) =
            machines[..index].iter().find(|other| other.survey.is_same_machine(&machine.survey))
        {
            let why =
                format!("{} and {} are the same machine", same.shell.destination, machine.shell.destination);
            return Err(Problem::bad_input(refusal_of(&machine.shell), why, "name it once"));
        }
    }
    Ok(())
}

fn refusal_of(shell: &Shell) -> String {
    format!("cannot set up {}", shell.destination.host())
}

fn addresses_of_agent(context: &Context) -> Result<Vec<String>, Problem> {
    let status = context.daemon()?.status()?.node;
    context.check_fleet(&status)?;
    let shell = context.reached_machines().remove(&status.node).map(Shell::new);
    Ok(network::addresses_of_agent(&status, shell.as_ref()))
}

fn describe_unheard(name: &str, peers: &[String], is_undone: bool) -> Problem {
    let state = if is_undone { "its agent was removed again" } else { "it keeps asking" };
    let why = format!("it cannot reach the fleet at {}; {state}", peers.join(" or "));
    let todo = format!(
        "open port {DEFAULT_PORT} for UDP and TCP between the machines, also in your provider's firewall, or name \
         another address with --peer; then run this again"
    );
    Problem::unreachable(format!("cannot set up {name}"), why, todo)
}

/// Returns what will be in the way of deployments, on the new machines and in the fleet.
fn check(members: &[(&Installation<'_>, &Joined)], context: &Context) -> Vec<Warning> {
    let _spinner = context.observer.spinner("checking the machines");
    let blocked =
        on_each(members, |(installation, _)| network::blocked_front_ports(&installation.machine.shell));
    let mut names_by_fault: BTreeMap<(String, String), Vec<&String>> = BTreeMap::new();
    for ((installation, report), ports) in members.iter().zip(blocked) {
        let mut faults: Vec<_> = report
            .faults
            .iter()
            .map(|fault| (fault.what.clone(), format!("there, {}", fault.remedy)))
            .collect();
        if !ports.is_empty() {
            let ports: Vec<String> = ports.iter().map(u16::to_string).collect();
            let what = format!("a firewall blocks port {} from this computer", ports.join(" and "));
            faults.push((what, "for HTTPS, open that on the machine and at your provider".to_owned()));
        }
        for fault in faults {
            names_by_fault.entry(fault).or_default().push(&installation.plan.name);
        }
    }

    let mut warnings = Vec::new();
    for ((what, remedy), names) in names_by_fault {
        let what = format!("{}: {what}", truncated_list(&names, NAMES_SHOWN));
        warnings.push(Warning { what, remedy: Some(remedy) });
    }
    let findings = doctor::examine(None, context).map(|found| found.findings).unwrap_or_default();
    for finding in findings {
        // The checks of each machine's own setup are above.
        if finding.level == doctor::Level::Problem && finding.check != doctor::SETUP_CHECK {
            warnings.push(Warning { what: finding.what, remedy: finding.remedy });
        }
    }
    warnings
}

//! Runs the components of this machine: services, settings, packages, models and the other kinds.
//!
//! The core (`groundswell_protocol`) decides which version of each component runs, and one [`task`] for each makes it
//! so. The daemon spawns [`task::run`], sends it [`jobs::Job`]s, gets [`jobs::Report`]s back, and reads its [`status`].
//! This crate fetches no release, and leaves the processes themselves to `groundswell_running`.
//!
//! # From a job to a started process
//!
//! By now [`admission::admit`] has accepted the release's manifest, and its files are in a slot. When its wave opens,
//! the core returns `Effect::Activate`, and the daemon queues [`jobs::Job::Activate`]. Below, each function calls
//! those that are indented under it, in that order.
//! A comma between two functions means that the first calls the second.
//!
//! ```text
//! task.rs            Task::handle_job, activate          takes the job from the queue
//! lifecycle/mod.rs     Lifecycle::try_release, try_once  retries while the machine is at fault
//!                        Lifecycle::preflight            waits for what the machine lacks
//! preflight.rs             check                         permission, ports, needs, Driver::check, memory
//! installation.rs            Installation::load          turns the slot and its definition into a Version
//! lifecycle/mod.rs       Lifecycle::prepare              Driver::prepare
//! switch.rs              Switch::begin_trial, switch_or_go_back, switch_to
//!                          snapshot_and_record           stops the old version unless the two can overlap
//! state.rs                   State::snapshot_for_switch  saves the state
//! installation.rs            Installation::begin_switch  records the switch; after a crash it goes on from here
//! switch.rs                install_and_start
//!                            run_steps_before_start      Driver::install, the before_switch hook
//!                            activate_slot               makes the new slot the active one; Driver::start follows
//!                            start_processes
//! processes/mod.rs             Processes::start
//!                                service                 Driver::program builds the command line
//!                                launch                  hands it to Supervisor::start, or Supervisor::replace
//!                                await_readiness         waits for [ready]
//! switch.rs                  run_steps_after_start       Driver::ready, the after_switch hook
//! processes/traffic.rs       Processes::begin_shares     sets the first share of traffic, or retires the old version
//! task.rs              Task::report_activation           answers with Report::Activated
//! ```
//!
//! **The front page of [`groundswell_running`] (`agent/running/src/lib.rs`) goes on from `Supervisor::start`** to the
//! process itself, which is a unit of systemd or a child of a keeper. `choose_runner` in `version/runner.rs` decides
//! which. `Supervisor::replace` goes the same way, but always starts new processes.
//!
//! If a step of the switch fails, `Switch::switch_or_go_back` calls `Switch::go_back` at once. Otherwise the trial has
//! begun: `Job::Probe` starts the probes, and `Probes::report` in `probes.rs` sends each verdict to the core. The
//! core ends with `Job::Confirm` once the fleet has completed the rollout, or with `Job::Revert`, which leads to
//! `Switch::go_back` too. The core's watch can send that even after `Job::Confirm`.
//!
//! # Terms
//!
//! | term | meaning |
//! |---|---|
//! | tree | the digest of a version's files, which identifies the version |
//! | slot | the folder that holds those files |
//! | definition | a release's `component.toml`, to which this machine's `agent.toml` adds overrides |
//! | trial | the time after a switch in which the core judges the new version |
//! | revert | this machine undoes a switch; a *rollback* is a release of an older version |
//! | share | the percentage of new connections that a new version gets while the old one still runs |
//! | reader | a service that reads a component of settings; an *offer* is one version of those |
//! | forbidden | installed, but not permitted to start any program |
//!
//! # Modules
//!
//! Each layer uses only those below it:
//!
//! | layer | modules | job |
//! |---|---|---|
//! | the task | [`task`] | hands each job, event and timer to a part |
//! | when to act | `actions` | an operator's commands |
//! | | `healer` | what follows when restarts do not help |
//! | | `autoscaler`, `scaler` | the number of instances, by load |
//! | | `backup`, `state_watch` | routine snapshots; looks after the state between jobs |
//! | | `before_migration` | saves the state before its own migration, or a client's |
//! | | `former_environment` | puts away what is left after the machine has moved |
//! | | `reload` | takes new settings |
//! | | `ring_check`, `one_offs` | runs a ring's check, migrations and tasks beside the service |
//! | | `entering`, [`entrance`] | leads `swell run` and `swell forward` to the version that runs |
//! | commands | `lifecycle` | try a release, go back, start, stop, restart |
//! | the switch | [`admission`], `bare_system`, `dependencies`, `programs`, `preflight` | checks before a release is fetched, and before its switch |
//! | | `switch`, `state` | the recorded steps; snapshots and restores |
//! | | `live_snapshot`, [`sharers`] | freezes writers for a snapshot; stops those that share a volume for a restore |
//! | | [`completion`] | tells whether a container has run to its end, and so needs no stop |
//! | | `state_gate` | holds a service whose data is missing, outdated or another machine's |
//! | what runs | `processes`, `exits`, [`memory`], `delivered_settings` | starts a version, and moves traffic to it |
//! | | `probes`, `own_health`, `measuring_task` | judges its health, and has it measured |
//! | | `workers` | releases for a stopped worker; exits after a batch of jobs |
//! | kinds | `drivers` | all that differs between files, packages, settings, units, models and the others |
//! | what is there | [`installation`], [`decryption`], `links`, [`visitors`] | slots and record; decrypted files; links to settings; who may read them |
//! | | [`envelopes`] | which secrets and encrypted files a version may have opened |
//! | | [`takeover`] | moves the data of a Compose project in |
//! | | [`custody`] | the record of whose data this machine has |
//! | | [`upgrades`] | downloads an upgrade of the operating system |
//! | | `front_page` | whether a service without a probe answers after an upgrade |
//! | | `fence` | the lease of a service with failover |
//! | | [`tenants`] | has its ports closed before it starts |
//! | | `needs` | waits for other components |
//! | | `version`, `permission` | a version's programs, and what they may do |
//! | | [`bounds`] | which symbolic links are followed to its directories |
//! | data | [`jobs`], [`outbox`], `error`, [`unfit`] | what is asked and answered |
//! | | [`status`], `summary`, `warning`, [`listing`] | what is shown |
//! | | [`record`], `offer`, `shares` | what is remembered; what readers get; the schedule of traffic |
//!
//! [`versions`], [`keep`], [`diff`], [`logs`] and [`flags`] answer questions without the task.
//!
//! # Invariants
//!
//! - **A definition is read from the signed manifest**, never from a slot, which a program may have changed. Its variables
//!   reach only the program, after privileges are dropped.
//! - **Only `permission.rs` decides what a release may do.** Nothing else can make the `Permitted` release that drivers
//!   accept. Its verdict travels in each `Program`.
//! - **Switching, healing and snapshots reach a kind only through `Driver`.** Whatever follows from the kind alone, on any
//!   machine, is a method in `definition/kinds.rs` of `agent/release`.
//! - **A switch is recorded before its hooks run**, so that no crash can replace the snapshot from before the switch.
//! - **Undoing a done release restores no data**, whatever its definition says.
//! - **No migration begins without a snapshot** of its component's state. That one is pinned to the old version.
//! - **No service, hook or task touches state before `state_gate` has admitted it**, and no restore replaces data that
//!   is in no snapshot.
//! - **A release alone neither reads a Compose project's data nor starts empty beside it** (`takeover/`). Either needs an
//!   order signed by the enrol role, which can name only data that the machine has found itself. The originals are only read.
//! - **No sample mixes two versions.** Each switch restarts measuring, and a release's commands run only on machines where
//!   that release has run.
//! - **No crash starts old code with new settings.** The settings that an old version keeps are recorded with the switch of
//!   the settings.
//! - **An application's variables are the settings `APP.variables`**, which its processes read without naming them. They are
//!   stored only in the fleet. Later releases of the application require them, and no version is loaded before they are in
//!   place.
//! - **A boot entry is written last and removed first.** It is confirmed at the end of its trial, before the vote. Falling
//!   back to the old entry needs no agent.
//! - **One component's failure stops neither the agent nor another component.** It is reported and retried.
//!
//! # Adding a kind of component
//!
//! A definition says what a release installs (`Installs`) and what it runs (`Runs`). Each variant has a driver, except
//! `Runs::Nothing`. A new kind needs its own directory and changes in three other files:
//!
//! 1. `agent/release/src/definition/file.rs`: add its key to `DefinitionFile`, and pass it on in `KindKeys`.
//! 2. `agent/release/src/definition/kinds.rs`: add the variant, and select it in `KindKeys::choose`. The compiler then asks
//!    whether the kind runs programs, acts as root, or must be allowed by the machine or the policy. `choose` must refuse
//!    keys that conflict with the new one, and `contradictions`, `bad_values` and `missing_files` may need an arm.
//! 3. `drivers/NAME/mod.rs`: implement `Driver` and `Observer` from `drivers/interface.rs`. Only `handles` is required.
//!    `drivers/unit/` is a short example of a kind that runs something, and `drivers/packages/` of one that installs.
//! 4. `drivers/mod.rs`: declare the module, and add the driver to the list in `Drivers::new`.
//!
//! A release with a new key must need `AgentVersion::UNRELEASED`, since the previous agent would refuse it.
//! The signed `kind` is only a label for the policy and gets no new value: `effect` names the existing ones that fit.
//!
//! A switch calls `check` while the old version is serving, then `prepare`. Once the switch is recorded, it calls `install`,
//! `start`, `program` and `ready`. A rollback calls `install` and `start` for the older version. `stop` and `clean_up` remove
//! what the driver has left behind. A driver sees its component through a `Site`, and can neither start nor stop processes.
//! `Version::prepare_folders` creates the directories that it may write to.
//!
//! A kind that keeps something across restarts adds a field to `DriverRecords` in `record.rs`. A kind with its own key in
//! `allow` adds a `Privilege`, which `permission.rs` and `agent/config/src/component/allow.rs` must handle. Put the kind's
//! end-to-end tests in `agent/tests/e2e/stories/`, and describe its keys in `docs/services.md`.

#![cfg(target_os = "linux")]

mod actions;
pub mod admission;
mod autoscaler;
mod backup;
mod bare_system;
mod before_migration;
pub mod bounds;
pub mod completion;
pub mod custody;
pub mod decryption;
mod delivered_settings;
mod dependencies;
pub mod diff;
mod drivers;
mod entering;
pub mod entrance;
pub mod envelopes;
mod error;
mod exits;
mod fence;
pub mod file_access;
pub mod flags;
mod former_environment;
mod front_page;
mod healer;
pub mod installation;
pub mod jobs;
pub mod keep;
pub mod key_limits;
mod lifecycle;
mod links;
pub mod listing;
mod live_snapshot;
pub mod logs;
mod measuring_task;
pub mod memory;
mod needs;
mod offer;
mod one_offs;
pub mod outbox;
mod own_health;
mod permission;
mod preflight;
mod probes;
mod processes;
mod programs;
pub mod record;
mod reload;
mod ring_check;
mod scaler;
pub mod sharers;
mod shares;
mod state;
mod state_gate;
mod state_watch;
pub mod status;
mod summary;
mod switch;
pub mod takeover;
pub mod task;
pub mod tenants;
pub mod unfit;
pub mod upgrades;
mod version;
pub mod versions;
pub mod visitors;
mod warning;
mod workers;

pub use links::secret_path;

//! Planted bugs, which the simulator's exam must find.
//!
//! A rule that the exam can break is an ordinary function whose first line is `swappable!(name(arguments))`. Its
//! broken twin has the same name in `mutations/twins.rs`, and runs instead while `with` plants its [`Mutation`] in
//! the thread. Without the feature `mutations` that line compiles to nothing.
//!
//! A mutation that goes unnoticed shows a gap in the checkers or the scenarios.

#[cfg(feature = "mutations")]
pub(crate) mod twins;

/// Returns the result of the rule's broken twin, if one is planted.
macro_rules! swappable {
    ($rule:ident($($argument:expr),*)) => {
        #[cfg(feature = "mutations")]
        if let Some(broken) = $crate::mutations::twins::$rule($($argument),*) {
            return broken;
        }
    };
}

pub(crate) use swappable;

/// Lists the mutations once: name, what breaks, and the properties that must catch it.
macro_rules! mutations {
    ($($(#[doc = $what:literal])+ $name:ident: [$($caught:literal),+];)+) => {
        /// A rule of the core that is broken on purpose.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Mutation {
            $($(#[doc = $what])+ $name,)+
        }

        #[cfg(feature = "mutations")]
        impl Mutation {
            pub const ALL: &[Self] = &[$(Self::$name),+];

            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$name => stringify!($name),)+
                }
            }

            /// What breaks, in a sentence.
            pub fn breaks(self) -> &'static str {
                match self {
                    $(Self::$name => concat!($($what),+).trim_ascii(),)+
                }
            }

            /// One of these properties must catch it; the likeliest is first.
            pub fn caught_by(self) -> &'static [&'static str] {
                match self {
                    $(Self::$name => &[$($caught),+],)+
                }
            }
        }
    };
}

mutations! {
    /// Signatures of nodes are not verified.
    SkipSignature: ["S4", "L3", "S3"];
    /// Documents need one signature less than the role's threshold.
    TooFewSigners: ["S1"];
    /// Each juror's opening counts twice.
    VoteCountedTwice: ["S4"];
    /// The gate opens when one good node is still missing.
    GateOneEarly: ["S4"];
    /// The quorum is one juror too small.
    QuorumOneSmall: ["S4"];
    /// A healthy node counts before it has baked.
    BakeIgnored: ["S4"];
    /// A node that was trying and fell silent counts as good.
    SilenceIsHealthy: ["S4"];
    /// Failures do not hold the gate.
    HoldIgnored: ["S4"];
    /// A late joiner does not wait until the rollout is done.
    LateJoinerUngated: ["S4"];
    /// A member begins although another was opened instead of it.
    LateStartersIgnored: ["S4"];
    /// A stop that others signed is not kept on disk.
    StopForgotten: ["S5"];
    /// A stop does not keep a node from activating.
    ActivateAfterStop: ["S5"];
    /// A pause does not keep a node from activating.
    PauseIgnored: ["S5"];
    /// A node activates without fresh news from jurors.
    FreshnessIgnored: ["S5"];
    /// A node switches before jurors have acknowledged its announcement.
    NobodyTold: ["L3"];
    /// A node sends its own fact before it is durable.
    SendBeforePersisted: ["S9"];
    /// The switch begins before the trial is durable.
    SwitchBeforePersisted: ["S9"];
    /// Retired rollouts leave no tombstone.
    TombstonesDropped: ["S9"];
    /// Signatures of removed keys still count.
    RemovedKeysCount: ["S1"];
    /// A node signs before it has recovered its earlier facts.
    SignBeforeRecovered: ["S10"];
    /// A juror proposes in terms that it does not lead.
    ProposeWithoutLeading: ["S3"];
    /// Two jurors count as a term's leader.
    TwoLeaders: ["S3"];
    /// The order of releases is ignored.
    LowerSequence: ["S2"];
    /// A node goes back to the slot before the one that its trial began from.
    WrongSlot: ["S2"];
    /// A completed release keeps no slot but its anchor.
    SlotsDropped: ["S6"];
    /// Two releases with the same sequence do not conflict.
    TwinsIgnored: ["S8"];
    /// Writes that are durable stay in the queue.
    WritesNeverLetGo: ["S7"];
    /// A deadline that has passed is asked for again.
    DeadlineStands: ["S7"];
    /// Trials do not end.
    TrialWithoutEnd: ["L4", "L1"];
    /// Agent starts inside a trial are not counted.
    BootsUncounted: ["L4", "L1"];
    /// A leader that died or is stuck is not replaced.
    LeaderForLife: ["L2", "L1"];
    /// Failed nodes stop nothing.
    EvidenceIgnored: ["L3"];
    /// A single juror can stop a release.
    OneJurorStops: ["S5", "L3"];
    /// Facts received by sync are dropped.
    SyncDeaf: ["L1", "S10"];
    /// Syncs never slow down.
    NeverIdle: ["L5"];
    /// A lack of fresh jurors is not reported.
    TooFewUnsaid: ["L6"];
    /// Windows count as always open.
    WindowIgnored: ["S11"];
    /// A node goes by its own clock although most electors disagree.
    WrongClockTrusted: ["S11"];
    /// A pinned machine begins a release.
    PinIgnored: ["S11"];
    /// A ring without a good machine opens the next.
    DeadRingPasses: ["S12"];
    /// The next ring opens without soak or check.
    SoakAndCheckSkipped: ["S12"];
    /// A ring opens without its approval.
    ApprovalIgnored: ["S12"];
    /// A machine switches without a lease.
    LeaseIgnored: ["S13"];
    /// Every lease is granted.
    PlaceGivenTwice: ["S13"];
    /// A grantor forgets its leases when it restarts.
    LeasesForgotten: ["S13"];
    /// A critical release needs no emergency role.
    EmergencyUnsigned: ["S1"];
    /// The parts of a bundle do not wait for each other.
    PartsUnordered: ["S14"];
    /// The stop of one part leaves the others running.
    BundleStopsInPart: ["L1", "S14"];
    /// The parts of a bundle go back all at once.
    PartsRevertUnordered: ["S14"];
    /// A grantor gives a seat that another machine has.
    SeatGivenTwice: ["S15"];
    /// An exclusive replica goes on without its lease.
    LeaseOutlived: ["S15"];
    /// A grantor gives seats as soon as it has started.
    SeatsForgotten: ["S15"];
    /// Every replica fits every machine.
    CapacityIgnored: ["S16"];
    /// The seat of a lost machine never becomes free.
    SeatsNeverEnd: ["L7"];
    /// Replicas are moved as if they were failing.
    HealthyMoved: ["L8"];
    /// A done release is put on trial on the machine that it has moved to.
    MovedReleaseOnTrial: ["L12"];
    /// New grantors give an exclusive seat while the earlier ones still may.
    PredecessorsIgnored: ["S27"];
    /// An environment's committees are drawn from all voters of the fleet.
    VotersShared: ["L11"];
    /// A grantor gives a duty that another machine has.
    DutyGivenTwice: ["S17"];
    /// A grantor forgets who has a duty when it restarts.
    DutiesForgotten: ["S17"];
    /// A migration goes on without its lease.
    DutyOutlivesLease: ["S17"];
    /// A migration goes on after its release is stopped.
    AbortIgnored: ["S18"];
    /// A letter that a relay repeats is delivered again.
    LetterReplayed: ["S19"];
    /// A letter is delivered however long a relay has held it back.
    LetterOfAnyAge: ["S19"];
    /// A juror's answer to an earlier question counts as fresh news.
    NewsWithoutNonce: ["S5"];
    /// A member of a large fleet counts as baked without having said so.
    BakeWithoutWord: ["S4"];
    /// A budget in a large fleet ignores the machines that are down.
    RollNotCalled: ["S13"];
    /// A machine closes no link to make room for others.
    FullNodeKeepsLinks: ["S7", "L1", "L2"];
    /// Jurors stop a rollback like any other release.
    RollbackStopped: ["S24"];
    /// A limited key counts everywhere.
    KeyLimitIgnored: ["S1"];
    /// A machine that has moved keeps what its former environment ran.
    MovedMachineKeeps: ["S2", "L1"];
    /// An open-ended release outlives its confinement.
    ConfinementIgnored: ["S2"];
    /// A scheduled run whose lease has ended counts as never started.
    InterruptedRunForgotten: ["S20"];
    /// New grantors give a scheduled run without asking the earlier ones.
    EarlierGrantorsIgnored: ["S20"];
    /// A service starts on whatever is in its directories.
    FilesUnchecked: ["S21"];
    /// A machine that has lost its disk starts a new dataset, although the fleet knows of its old one.
    LostDataForgotten: ["S21"];
    /// A copy that was fetched for a move is used although its source has run again since.
    ConsentNeverEnds: ["S21"];
    /// An owner starts without asking the witnesses.
    WitnessesUnasked: ["S22"];
    /// A later claim of another machine holds nothing back.
    SuccessorIgnored: ["S22", "S21"];
    /// A machine takes a dataset over without a new generation.
    GenerationKept: ["S22", "S21"];
    /// A retired machine goes on with its bound state.
    RetiredKeepsState: ["S23"];
    /// A grantor votes for a standby while the owner may still have its lease.
    LeaseNotAwaited: ["S25"];
    /// A grantor renews the owner's lease after it has voted for a successor.
    VoteForgotten: ["S25", "S26"];
    /// An owner runs without a majority, whatever its standbys say.
    OwnerRunsAlone: ["S25"];
    /// An owner stops without a majority, although all its standbys consent.
    StandbysIgnored: ["L10"];
    /// A standby counts as ready without regard to what the owner may write until its lease ends.
    LastWritesUncounted: ["S26"];
    /// An owner that hears no answers keeps the grantors from electing another.
    DeafOwnerRenews: ["L10"];
    /// An owner starts again although all who could know of its successor were reinstalled.
    LostVotesIgnored: ["S26"];
    /// A standby that has no room for newer copies renews no lease.
    FullStandbyRefuses: ["L13"];
    /// Brief trials open the next wave although no machine has had a full one.
    BriefTrialsSuffice: ["S28", "S4"];
    /// Passes without requests outweigh a failure with them.
    IdlePassesOutweigh: ["S28"];
    /// A rollout finishes while a trial is finding errors.
    ErrorsOvertaken: ["S28"];
    /// The machines after the canary wait for neither its check nor its approval.
    CanaryGateSkipped: ["S12"];
    /// One machine of several can recall a release.
    OneMachineRecalls: ["S29"];
    /// Machines go back under watch although the plan allows only an alarm.
    AlarmRollsBack: ["S29"];
    /// A pinned machine goes back under watch, or after a recall.
    RecallIgnoresPins: ["S29"];
    /// A watch never ends.
    WatchWithoutEnd: ["S29"];
    /// The release before a watched one is retired, so that a recall leaves new machines without any.
    ReserveRetired: ["L1", "L16"];
}

#[cfg(feature = "mutations")]
thread_local! {
    static PLANTED: std::cell::Cell<Option<Mutation>> = const { std::cell::Cell::new(None) };
}

/// Runs `play` with `mutation` planted in this thread. The previous state is restored even on panic.
#[cfg(feature = "mutations")]
pub fn with<R>(mutation: Option<Mutation>, play: impl FnOnce() -> R) -> R {
    struct Restore(Option<Mutation>);
    impl Drop for Restore {
        fn drop(&mut self) {
            PLANTED.set(self.0);
        }
    }
    let _restore = Restore(PLANTED.replace(mutation));
    play()
}

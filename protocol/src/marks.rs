//! Coverage marks: rare branches that the simulator's CI seeds must reach.
//!
//! `mark!(Name)` records that a line was reached, `mark!(Name if condition)` only if the condition holds. Both compile
//! to nothing without the feature `marks`, which no shipped build enables.

/// Defines each mark with its description and file.
macro_rules! marks {
    ($($(#[doc = $what:literal])+ $name:ident in $file:literal;)+) => {
        #[cfg(feature = "marks")]
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Mark {
            $($(#[doc = $what])+ $name,)+
        }

        #[cfg(feature = "marks")]
        impl Mark {
            pub const ALL: &[Self] = &[$(Self::$name),+];

            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$name => stringify!($name),)+
                }
            }

            pub fn means(self) -> &'static str {
                match self {
                    $(Self::$name => concat!($($what),+).trim_ascii(),)+
                }
            }

            /// Relative to the crate's `src`.
            pub fn file(self) -> &'static str {
                match self {
                    $(Self::$name => $file,)+
                }
            }
        }
    };
}

marks! {
    /// The term changes while a wave is open and others are still to come.
    TermInMidWave in "node/rollout.rs";
    /// A stop arrives in the same update that opens more ranks.
    StopRacesGrant in "node/rollout.rs";
    /// A stop becomes known after done: it wins.
    StopAfterDone in "node/rollout.rs";
    /// An operator promotes a rollout that failures hold.
    PromoteDuringHold in "node/rollout.rs";
    /// Two manifests have the same sequence.
    TwinsMeet in "node/merge.rs";
    /// A manifest duplicates the sequence of a retired one.
    TwinOfBuried in "node/merge.rs";
    /// A node receives a fact that it signed in an earlier boot and lost.
    OwnFactComesBack in "node/merge.rs";
    /// A member that was silent is back.
    MemberComesBack in "node/rollout.rs";
    /// A juror asks another for beacons of jurors that it does not hear from.
    JurorMissed in "node/inquiry.rs";
    /// A juror asks another for news of open members that it does not hear itself.
    MemberMissed in "node/inquiry.rs";
    /// The node's own beacon is newer than its disk: the disk was restored.
    RestoredDiskDetected in "node/signing.rs";
    /// A statement is not signed because its register holds more already.
    LowerStatementNotSigned in "node/signing.rs";
    /// A signature does not fit its author.
    ForgeryRefused in "node/accept.rs";
    /// Too few of a role's keys signed.
    TooFewSignersRefused in "node/accept.rs";
    /// A proposal in a term that its author does not lead, or a vote without a seat.
    NoSeatRefused in "node/accept.rs";
    /// An author signed two facts of equal rank; the lesser is ignored.
    EquivocationRefused in "node/accept.rs";
    /// A third manifest with the same sequence is refused.
    ThirdTwinRefused in "node/accept.rs";
    /// A fact about a retired rollout is refused.
    CollectedRefused in "node/accept.rs";
    /// A manifest is older than the newest done release.
    OlderThanDone in "node/retention.rs";
    /// A manifest whose ending is known comes again.
    TombstoneKeepsOut in "node/retention.rs";
    /// Later releases push out one that never ended.
    PushedOut in "node/retention.rs";
    /// Retiring a rollout waits for its trial to end.
    PutAwayWaits in "node/retention.rs";
    /// A binding older than the newest done release is dropped.
    BindingForgotten in "node/retention.rs";
    /// A fact arrives before a document that it refers to.
    MissingParent in "node/mod.rs";
    /// A register changes faster than it is passed on.
    RelayHeldBack in "node/relays.rs";
    /// A change that was held back goes out.
    RelayOwed in "node/relays.rs";
    /// A write failed and is tried again.
    WriteFailed in "node/writes.rs";
    /// A write waits behind one that is to be tried again.
    WriteQueuesBehindFailed in "node/writes.rs";
    /// A sync is given up.
    SyncGivenUp in "node/syncing.rs";
    /// A beacon shows a stop that is not known here.
    StopSeenInBeacon in "node/syncing.rs";
    /// Digests differ although nothing has changed recently.
    GapFound in "node/syncing.rs";
    /// Jurors change the term because its leader is silent.
    LeaderSilent in "node/juror.rs";
    /// Jurors change the term because its leader does not propose.
    LeaderStuck in "node/juror.rs";
    /// A juror follows others into a later term.
    TermFollowed in "node/juror.rs";
    /// A juror stops a rollout that has stalled for too long.
    StopExpired in "node/juror.rs";
    /// Too few jurors joined a juror's opening in time.
    StopNotFollowed in "node/juror.rs";
    /// A juror's own count of failures stops it.
    StopOnEvidence in "node/juror.rs";
    /// Failures have reached the hold band.
    HeldByFailures in "rollout/gate.rs";
    /// An operator's pause shuts the gate.
    HeldByPause in "rollout/gate.rs";
    /// A later release shuts the gate.
    HeldBySuccessor in "rollout/gate.rs";
    /// The gate would open more, but too few jurors would be off trial.
    StepBounded in "rollout/gate.rs";
    /// A node fell silent while it was trying.
    SilentWhileTrying in "rollout/view.rs";
    /// A node fell silent together with its zone.
    SilentWithItsZone in "rollout/outage.rs";
    /// A healthy node fell silent before its bake had ended.
    SilentInBake in "rollout/view.rs";
    /// A good node fell silent: it is replaced and not blamed.
    GoneAfterBake in "rollout/view.rs";
    /// An open node did not stage in time.
    StagedTooLate in "rollout/view.rs";
    /// A staged member waits for another trial for longer than `stage_s`.
    WaitsForItsTurn in "rollout/view.rs";
    /// An open member yields to its replacement.
    WaveIsFull in "node/install/announce.rs";
    /// A member that had announced its trial gives way to another.
    AnnouncementTakenBack in "node/install/announce.rs";
    /// A juror's clock pauses because too few jurors are fresh.
    ClockStands in "rollout/view.rs";
    /// An open member becomes blocked while it waits for news.
    NewsComesTooLate in "node/install/announce.rs";
    /// A juror's fresh news shows a stop that this node lacks.
    NewsShowsStop in "node/install/announce.rs";
    /// A stop arrives between announcement and switch.
    StopBeforeSwitch in "node/install/announce.rs";
    /// A pause arrives between announcement and switch.
    PauseBeforeSwitch in "node/install/announce.rs";
    /// A later release is done before a node's switch.
    OvertakenBeforeSwitch in "node/install/announce.rs";
    /// An announcement is repeated.
    AnnouncementRepeated in "node/install/announce.rs";
    /// A stop comes in the middle of a trial.
    StopInTrial in "node/install/trial.rs";
    /// A healthy node fails while it bakes.
    FailsInBake in "node/install/trial.rs";
    /// A later release has taken the place of one that was not done.
    TakenOver in "node/install/trial.rs";
    /// A late joiner waits for the rollout to be done.
    LateJoinerWaits in "node/install/staging.rs";
    /// A late joiner installs a done release.
    LateJoinerTakes in "node/install/staging.rs";
    /// A recipe failed and the next is tried.
    DeltaFallsBack in "node/install/staging.rs";
    /// The running release is not older than the new one.
    SkipsOlder in "node/install/staging.rs";
    /// A running fetch gets new holders.
    HoldersGrew in "node/install/staging.rs";
    /// A stop arrives during fetching or staging.
    StopWhileFetching in "node/install/mod.rs";
    /// The agent restarts during a trial and resumes it.
    TrialResumed in "node/install/resume.rs";
    /// The agent restarted too often during a trial.
    TrialGivenUp in "node/install/resume.rs";
    /// The agent restarts during a trial and finds the rollout stopped.
    StopFoundInResume in "node/install/resume.rs";
    /// The release had failed here before the agent ended.
    FailureRecalled in "node/install/resume.rs";
    /// A healthy node waits for its turn to go back.
    RevertWaitsItsTurn in "node/install/revert.rs";
    /// There is nothing older to go back to.
    NothingOlder in "node/install/revert.rs";
    /// The old version fails too.
    OldVersionFailsToo in "node/install/revert.rs";
    /// A doubtful failure is tried again.
    TriesAgain in "node/install/retry.rs";
}

#[cfg(feature = "marks")]
mod reached {
    use std::cell::RefCell;
    use std::collections::BTreeSet;

    use super::Mark;

    thread_local! {
        static REACHED: RefCell<BTreeSet<Mark>> = const { RefCell::new(BTreeSet::new()) };
    }

    pub(crate) fn reach(mark: Mark) {
        REACHED.with_borrow_mut(|reached| reached.insert(mark));
    }

    /// Runs `play` and returns the marks that it reached in this thread.
    pub fn collect<R>(play: impl FnOnce() -> R) -> (R, BTreeSet<Mark>) {
        let before = REACHED.take();
        let result = play();
        (result, REACHED.replace(before))
    }
}

#[cfg(feature = "marks")]
pub use reached::collect;
#[cfg(feature = "marks")]
pub(crate) use reached::reach;

/// Notes that a rare branch was reached; nothing without the feature `marks`.
macro_rules! mark {
    ($name:ident) => {
        #[cfg(feature = "marks")]
        $crate::marks::reach($crate::marks::Mark::$name);
    };
    ($name:ident if $condition:expr) => {
        #[cfg(feature = "marks")]
        if $condition {
            $crate::marks::reach($crate::marks::Mark::$name);
        }
    };
}

pub(crate) use mark;

//! The broken twin of every swappable rule: what it returns under each [`Mutation`].

use super::{Mutation, PLANTED};
use crate::facts::{BallotValue, Fact, Statement};
use crate::failover::{CopyId, Record};
use crate::identity::NodeId;
use crate::lease::Answer;
use crate::node::event::Hold;
use crate::node::install::Installer;
use crate::node::record::{Installed, SlotRecord};
use crate::node::{Node, Outbox};
use crate::rollout::quorum::Quorum;
use crate::rollout::roster::Roster;
use crate::rollout::view::MemberClass;
use crate::time::{Span, Time};
use crate::trust::policy::Role;

/// Defines a function for each rule. It returns `None` where the honest rule is to run.
macro_rules! twins {
    ($($rule:ident$(<$generic:ident>)?($($parameter:ident: $type:ty),*) -> $result:ty {
        $($mutation:ident $(if $guard:expr)? => $broken:expr),+ $(,)?
    })+) => {$(
        pub(crate) fn $rule$(<$generic>)?($($parameter: $type),*) -> Option<$result> {
            match PLANTED.get()? {
                $(Mutation::$mutation $(if $guard)? => Some($broken),)+
                _ => None,
            }
        }
    )+};
}

twins! {
    // Trust
    author_signed_if() -> bool { SkipSignature => true }
    signatures_needed(role: &Role) -> u8 { TooFewSigners => role.threshold.saturating_sub(1).max(1) }
    is_withdrawn() -> bool { RemovedKeysCount => false }
    ruling<T>() -> Option<T> { RemovedKeysCount => None }
    supersedes() -> bool { LowerSequence => false }
    conflicts() -> bool { TwinsIgnored => false }

    // Ballots and leaders
    ballots_needed(quorum: Quorum) -> u32 { QuorumOneSmall => quorum.quorum - 1 }
    opened_by_quorum(quorum: Quorum, before: u32, opens: &[u32]) -> u32 {
        VoteCountedTwice => quorum.reached(before, &opens.repeat(2)),
    }
    enough_to_stop(stops: usize) -> bool { OneJurorStops => stops >= 1 }
    is_leader(roster: &Roster, term: u32, node: NodeId) -> bool {
        TwoLeaders if roster.leader(term + 1) == Some(node) => true,
    }
    may_propose() -> bool { ProposeWithoutLeading => true }
    should_replace_leader() -> bool { LeaderForLife => false }

    // Evidence and the watch
    counts_brief_trials() -> bool { BriefTrialsSuffice => true }
    outweighs() -> bool { IdlePassesOutweigh => false }
    is_finding_errors() -> bool { ErrorsOvertaken => false }
    canary_gate<T>() -> Option<T> { CanaryGateSkipped => None }
    is_blamed_by_enough() -> bool { OneMachineRecalls => true }
    may_go_back() -> bool { AlarmRollsBack => true }
    is_kept_by_pin() -> bool { RecallIgnoresPins => false }
    has_watch_time_left() -> Option<bool> { WatchWithoutEnd => Some(true) }
    is_reserve() -> bool { ReserveRetired => false }

    // The gate
    wave_is_complete(good: u32, target: u32) -> bool { GateOneEarly => target <= good + 1 }
    has_baked() -> bool { BakeIgnored => true }
    silent_in_trial() -> MemberClass { SilenceIsHealthy => MemberClass::Good }
    failures_hold() -> bool { HoldIgnored => false }
    failures_stop() -> bool { EvidenceIgnored => false }
    hold_to_report(of_gate: Hold) -> Hold { TooFewUnsaid => of_gate }
    wave_admits() -> bool { LateStartersIgnored => true }

    // Installing
    is_upgrade_from() -> bool { LowerSequence => true }
    admits_late_joiners() -> bool { LateJoinerUngated => true }
    stop_blocks_switch() -> bool { ActivateAfterStop => false }
    pause_blocks_switch() -> bool { PauseIgnored => false }
    has_fresh_news() -> bool { FreshnessIgnored => true }
    is_acknowledged() -> bool { NobodyTold => true }
    switch(installer: &mut Installer<'_, impl Outbox>) -> () {
        SwitchBeforePersisted => {
            installer.save_slots(|slots| slots.trial_boots = 1);
            installer.await_switch("enough jurors know");
            installer.activate();
        },
    }
    trial_is_over() -> bool { TrialWithoutEnd => false }
    too_many_boots() -> bool { BootsUncounted => false }
    revert_target(slots: &Installed) -> Option<SlotRecord> { WrongSlot => slots.previous.clone() }
    trees_to_keep<T>() -> Vec<T> { SlotsDropped => Vec::new() }
    clear_expired_deadline() -> () { DeadlineStands => () }

    // Windows, pins, rings, budgets, lanes and bundles
    is_window_open() -> bool { WindowIgnored => true }
    correction() -> i64 { WrongClockTrusted => 0 }
    own_pin<T>() -> Option<T> { PinIgnored => None }
    ring_is_complete(is_settled: bool) -> bool { DeadRingPasses => is_settled }
    soak_and_check<T>() -> Option<T> { SoakAndCheckSkipped => None }
    lacks_approval() -> bool { ApprovalIgnored => false }
    has_lease_for() -> bool { LeaseIgnored => true }
    judge() -> Answer { PlaceGivenTwice => Answer::Granted }
    restore_lease() -> () { LeasesForgotten => () }
    allows_lane() -> bool { EmergencyUnsigned => true }
    awaits<T>() -> Option<T> { PartsUnordered => None }
    is_other_part_stopped() -> bool { BundleStopsInPart => false }
    later_parts_time() -> Option<Span> { PartsRevertUnordered => Some(Span(0)) }

    // Replicas
    is_seat_free() -> bool { SeatGivenTwice => true }
    lease_ends() -> Option<(Time, Time)> { LeaseOutlived => Some((Time(u64::MAX / 4), Time(u64::MAX / 4))) }
    informed_at() -> Time { SeatsForgotten => Time(0) }
    check_capacity<T>() -> Result<(), T> { CapacityIgnored => Ok(()) }
    expire_seats() -> Option<Time> { SeatsNeverEnd => None }
    must_move() -> bool { HealthyMoved => true }
    supervises() -> bool { MovedReleaseOnTrial => false }

    // Committees
    awaited_predecessors() -> Vec<NodeId> { PredecessorsIgnored => Vec::new() }
    prefers_own_voters() -> bool { VotersShared => false }

    // Duties
    is_duty_taken() -> bool { DutyGivenTwice => false }
    restore_duties() -> () { DutiesForgotten => () }
    duty_hold_time() -> Span { DutyOutlivesLease => Span::seconds(86_400) }
    abort_duty() -> () { AbortIgnored => () }
    record_interruption() -> () { InterruptedRunForgotten => () }
    add_earlier_grantors() -> () { EarlierGrantorsIgnored => () }

    // State
    obstacle_in<T>() -> Option<T> { FilesUnchecked => None }
    is_remembered() -> bool { LostDataForgotten => false }
    has_moved_on() -> bool { ConsentNeverEnds => false }
    are_answers_enough() -> bool { WitnessesUnasked => true }
    successor_of<T>() -> Option<T> { SuccessorIgnored => None }
    next_generation(newest: u32) -> u32 { GenerationKept => newest.max(1) }
    stops_when_retired() -> bool { RetiredKeepsState => false }

    // Failover
    has_lease_ended() -> bool { LeaseNotAwaited => true }
    has_voted_after() -> bool { VoteForgotten => false }
    has_all_standbys() -> bool { OwnerRunsAlone => true, StandbysIgnored => false }
    last_write(renewed_at: Time) -> Time { LastWritesUncounted => renewed_at }
    can_get_lease() -> bool { DeafOwnerRenews => true }
    needs_operator() -> bool { LostVotesIgnored => false }
    renew(record: &Record, me: NodeId, held: Option<CopyId>) -> bool {
        FullStandbyRefuses if held.is_none() && record.standbys.contains(&me) => false,
    }

    // Large fleets
    was_accepted() -> bool { LetterReplayed => false }
    is_recent() -> bool { LetterOfAnyAge => true }
    is_answered_by() -> bool { NewsWithoutNonce => true }
    needs_word_of_bake() -> bool { BakeWithoutWord => false }
    uses_roll_calls() -> bool { RollNotCalled => false }
    close_surplus() -> () { FullNodeKeepsLinks => () }

    // Environments
    rollback_role<T>() -> Option<T> { RollbackStopped => None }
    check_limit<T>() -> Result<(), T> { KeyLimitIgnored => Ok(()) }
    is_foreign() -> bool { MovedMachineKeeps => false }
    is_ended_by_confinement() -> bool { ConfinementIgnored => false }

    // Durability
    must_persist(statement: &Statement) -> bool { StopForgotten if matches!(statement, Statement::Command(_)) => false }
    is_decisive(say: BallotValue) -> bool { StopForgotten if matches!(say, BallotValue::Stop(_)) => false }
    add_tombstone() -> () { TombstonesDropped => () }
    dequeue() -> () { WritesNeverLetGo => () }
    syncs_needed_to_recover() -> u32 { SignBeforeRecovered => 0 }

    // Sync
    merge_received<T>(confirm: bool) -> Vec<T> { SyncDeaf if !confirm => Vec::new() }
    needs_recovery_syncs() -> bool { NeverIdle => true }
}

/// Sends the fact early, then lets the honest rule run as well.
pub(crate) fn publish_when_durable(node: &mut Node, fact: &Fact, out: &mut impl Outbox) -> Option<bool> {
    if PLANTED.get() == Some(Mutation::SendBeforePersisted) {
        node.publish(fact, out);
    }
    None
}

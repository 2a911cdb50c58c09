//! All limits and timeouts of the core. Anything not bounded here is bounded by something that is.

use crate::time::Span;

/// Jurors of one rollout. Up to this many electors all are jurors; with more, a jury of this size is drawn.
pub const JURY_MAX: usize = 64;
/// Up to this many always-on members, each has a link with all others.
pub const FULL_MESH_MAX: usize = 32;
/// Up to this many, every member may count every vote. A fleet with more is *large*. Manifests say so, so this is fixed.
pub const DIRECT_FLEET_MAX: usize = 72;
/// Links that a machine keeps although nothing uses them, unless more members behind NAT depend on it.
pub const LINKS_KEPT_MAX: usize = 32;
/// With this many other links, a busy tunnel gets none.
pub const LINKS_ON_DEMAND_MAX: usize = 8;
/// Links that one packet crosses.
pub const HOPS_MAX: usize = 32;
/// Members whose addresses one message names.
pub const CONTACTS_MAX: usize = 12;
/// Bytes of a frame in a tunnel. A larger one needs a link.
pub const TUNNEL_FRAME_MAX: usize = 32 * 1024;
/// How long relays can hold a frame back before its receiver refuses it.
pub const LETTER_AGE_MAX: Span = Span::seconds(30);
/// Bytes of one gossiped frame.
pub const FRAME_MAX: usize = 16 * 1024;
pub const MANIFEST_MAX: usize = 64 * 1024;
pub const POLICY_MAX: usize = 8 * 1024;
/// What the names and limits of keys may add to a policy.
pub const NAMED_KEYS_BYTES_MAX: usize = 24 * 1024;
/// Bytes of a census' body: about 100,000 members.
pub const CENSUS_MAX: usize = 4 * 1024 * 1024;
/// Bytes of the body of any other fact.
pub const STATEMENT_MAX: usize = 4 * 1024;
/// Bytes of one frame sent directly to a peer: the largest fact plus framing.
pub const MESSAGE_MAX: usize = CENSUS_MAX + FRAME_MAX;
pub const MEMBERS_MAX: usize = 105_000;
/// Distinct zones, rings or classes in a census.
pub const LABELS_MAX: usize = 4_096;
/// Own labels of one machine.
pub const OWN_LABELS_MAX: usize = 32;
/// Own labels in an audience. Comparing audiences tries all their combinations.
pub const AUDIENCE_LABELS_MAX: usize = 8;
/// Deltas in one chain. Each bridges a skipped version and adds work.
pub const DELTA_CHAIN_MAX: usize = 32;
/// Deltas of earlier releases in one manifest: whole chains for four platforms.
pub const EARLIER_DELTAS_MAX: usize = 4 * DELTA_CHAIN_MAX;
/// Their size for one platform, which is the disk space that a machine spends on them.
pub const EARLIER_DELTA_BYTES_MAX: u64 = 256 << 20;
/// Files of one manifest that travel as one blob each.
pub const WHOLE_FILES_MAX: usize = 256;
/// Rollouts for one audience that are kept beside the newest that is done.
pub const ROLLOUTS_MAX: usize = 2;
/// Rollouts for one audience that are accepted at all, allowing for those whose ballots are still in flight.
pub const ROLLOUTS_KEPT_MAX: usize = 16;
/// Peak number of rollouts for one audience: adds the newest done one, one on trial here, and a duplicate of each.
pub const ROLLOUTS_HELD_MAX: usize = ROLLOUTS_KEPT_MAX + 4;
/// Done releases of one component that are kept, each the newest for some machines. Beyond that the oldest goes.
pub const AUDIENCES_MAX: usize = 64;
/// Other rollouts of one component that are accepted, over all audiences.
pub const ROLLOUTS_OF_COMPONENT_MAX: usize = 4 * AUDIENCES_MAX;
/// Components with a tracked rollout.
pub const COMPONENTS_MAX: usize = 256;
/// Remembered documents that need a newer agent.
pub const NEWER_DOCUMENTS_MAX: usize = 16;
/// A node that knows the agents of so many peers remembers further ones only if they are neighbours, or older.
pub const TUNNEL_VERSIONS_MAX: usize = 256;
/// Outcomes of retired rollouts.
pub const TOMBSTONES_MAX: usize = 64;
pub const POLICIES_MAX: usize = 1_024;
/// Rollouts whose ending a policy names.
pub const ENDED_MAX: usize = 128;
/// Component kinds in a policy's limits; more than exist.
pub const KINDS_MAX: usize = 16;
pub const APPROVALS_MAX: usize = 8;
pub const LIMITED_USERS_MAX: usize = 32;
pub const EXTENSIONS_MAX: usize = 64;
pub const SIGNATURES_MAX: usize = 16;
pub const ROLE_KEYS_MAX: usize = 16;
pub const LIMITED_KEYS_MAX: u16 = 64;
/// Components that one limited key may have releases of, so that it cannot fill the fleet.
pub const COMPONENTS_OF_KEY_MAX: usize = COMPONENTS_MAX / 2;
/// Environments of a limited key. Checking a bundle tries all their combinations.
pub const SCOPE_ENVIRONMENTS_MAX: usize = 8;
/// The highest sequence that a limited key can promote, so that it cannot use up a component's numbers.
pub const LIMITED_PROMOTION_MAX: u64 = 1 << 40;
/// Bytes of a name: component, version, label.
pub const NAME_MAX: usize = 64;
/// Bytes of a note for people.
pub const NOTE_MAX: usize = 256;
pub const LADDER_MAX: usize = 32;
/// Any time in a plan: 30 days.
pub const PLAN_SECONDS_MAX: u32 = 30 * 24 * 3600;
pub const WINDOWS_MAX: usize = 16;
/// Ranges of days on which no trial begins.
pub const BLACKOUTS_MAX: usize = 128;
/// Census zones with a time zone of their own in one plan.
pub const ZONE_TIMES_MAX: usize = 256;
pub const TIME_ZONES_MAX: usize = 48;
/// Changes of one time zone's offset.
pub const OFFSETS_MAX: usize = 64;
pub const RINGS_MAX: usize = 16;
/// Bytes of the command that checks a ring.
pub const CHECK_BYTES_MAX: usize = 1_024;
/// Pins in force at once.
pub const PINS_MAX: u16 = 1_024;
/// Further pins, for each limited key.
pub const PINS_OF_KEY_MAX: u16 = 16;
pub const PIN_REGISTERS_MAX: u16 = PINS_MAX + LIMITED_KEYS_MAX * PINS_OF_KEY_MAX;
/// Feature flags that are killed at once.
pub const KILLS_MAX: u16 = 1_024;
pub const PROBES_MAX: usize = 16;
/// Rules of a plan, the usual ones included.
pub const RULES_MAX: usize = 24;
/// Bytes of a metric's selector or query.
pub const METRIC_TEXT_MAX: usize = 1_024;
/// Metrics of one component that are kept: those of its running and live releases.
pub const METRICS_MAX: usize = 4 * RULES_MAX;
pub const BUCKETS_MAX: usize = 64;
/// Routes of one version whose requests are told apart.
pub const ROUTES_MAX: usize = 256;
/// Requests that one report of another machine counts for, as a witness of an outage.
pub const WITNESS_REQUESTS_MAX: u64 = 100;
/// Samples of one metric that are kept.
pub const SAMPLES_MAX: usize = 64;
/// The sample of a rollout, whose votes carry numbers, is this many of its first ranks and `SAMPLE_LAST` of its last.
/// In a large fleet each ring has its own; see `rollout::sampling`.
pub const SAMPLE_FIRST: u32 = 64;
pub const SAMPLE_LAST: u32 = 32;
/// Requests before a rule with a limit says anything.
pub const REQUESTS_ENOUGH: u64 = 20;
/// Requests before a machine counts in a comparison.
pub const COMPARED_REQUESTS_MIN: u64 = 50;
/// Periods without a vote before a machine's numbers no longer count.
pub const REPORTS_MISSED_MAX: u64 = 3;
/// Points in a rule's history.
pub const TRAIL_MAX: usize = 120;
/// Deltas, requirements and label choices in a manifest, each.
pub const MANIFEST_LIST_MAX: usize = 32;
/// Trials that a node makes of a rollout that is not done. Votes count no further.
pub const ATTEMPTS_MAX: u8 = 3;
/// Agent starts inside one trial before the trial counts as failed. Those after an orderly end do not add up.
pub const TRIAL_BOOTS_MAX: u8 = 2;
/// Rollouts named in a beacon.
pub const BEACON_ACTIVE_MAX: usize = 16;
/// Releases for which a beacon says why its author lacks them.
pub const BEACON_BEHIND_MAX: usize = 6;
pub const ADDRESSES_MAX: usize = 4;
pub const ADDRESS_BYTES_MAX: usize = 128;
/// How far above the newest done sequence a sequence may lie before jurors ignore it.
pub const SEQUENCE_LEAD_MAX: u64 = 65_536;
/// Entries on one page of a sync summary: 24 bytes each, a page fits a frame.
pub const SUMMARY_ENTRIES_MAX: usize = 512;
/// Pages of one summary: two million registers.
pub const PAGES_MAX: usize = 4_096;
pub const FACTS_PER_FRAME_MAX: usize = 256;
/// Writes that are not yet durable.
pub const PENDING_MAX: usize = 1_024;

/// A leader's proposal is repeated this often.
pub const PROPOSE_EVERY: Span = Span::seconds(5);
/// Sync with a random member this often while a rollout is live.
pub const SYNC_EVERY_ACTIVE: Span = Span::seconds(10);
/// Sync period while only juries count the live rollouts, and this node is neither a juror nor open. Gossip re-announces
/// lost messages for a few heartbeats, and a node speeds up once it is opened.
pub const SYNC_EVERY_BYSTANDER: Span = Span::seconds(30);
/// Sync with a random member this often while nothing is live.
pub const SYNC_EVERY_IDLE: Span = Span::seconds(60);
/// The same for a node that has a link with all members. Little is lost there, and a new link begins with a sync.
pub const SYNC_EVERY_LINKED: Span = Span::seconds(300);
/// Sync this often until the node's own registers are recovered.
pub const SYNC_EVERY_RECOVERING: Span = Span::milliseconds(300);
/// Minimum interval between unscheduled syncs (a digest differed, a parent was missing).
pub const SYNC_EXTRA_EVERY: Span = Span::milliseconds(500);
pub const SYNC_TIMEOUT: Span = Span::seconds(10);
/// Beacon period while nothing is live.
pub const BEACON_IDLE: Span = Span::seconds(60);
/// An idle beacon that says nothing new, and cannot be lost on the way, waits this long: less than `SITE_SILENCE`.
pub const BEACON_UNCHANGED: Span = Span::seconds(110);
/// While members are neither linked nor heard, a beacon goes by gossip this often, in case they hear only that.
pub const BEACON_GOSSIP_EVERY: Span = Span::seconds(300);
/// Beacon period of nodes that are neither jurors nor in a wave, in fleets of more than 64 electors.
pub const BEACON_BYSTANDER: Span = Span::seconds(30);
/// Where only the jury counts, the shortest beacon period of nodes that neither lead nor are on trial. Three periods are half of
/// `SILENCE` and equal to `LEADER_TIMEOUT`.
pub const BEACON_QUIET: Span = Span::seconds(10);
/// A drawn jury's members on trial may be silent for a twentieth of the bake, `FRESH_PERIODS` periods, and still count
/// as fresh at its end.
pub const BAKE_PERIODS: u64 = 20 * FRESH_PERIODS;
/// Beacons per second that a juror gets from open non-jurors; their period grows with their number. Up to 30,000
/// nodes, silence is still noticed as soon as the default trial lets it count.
pub const JURY_BEACONS_PER_SECOND: u64 = 250;
/// Beacons sent at the plan's period after a new vote, whatever the fleet's size, in case the vote was lost.
pub const FAST_BEACONS_AFTER_VOTE: u8 = 2;
/// Beacons keep their live pace for this long after the last rollout ended, so that the end spreads.
pub const LIVE_LINGER: Span = Span::seconds(10);
/// A node is fresh if its beacon rose within this many periods.
pub const FRESH_PERIODS: u64 = 3;
/// Periods of silence before a juror asks others about a juror or open member: one before it stops being fresh.
pub const MISSED_PERIODS: u64 = FRESH_PERIODS - 1;
/// Inquiries follow the plan's beacon period, capped at this while answers help.
pub const INQUIRY_EVERY_MAX: Span = Span::seconds(10);
/// Cap on the pause between inquiries, which doubles while they do not help.
pub const INQUIRY_PAUSE_MAX: Span = Span::seconds(60);
/// Open members named in one inquiry.
pub const INQUIRY_RANKS_MAX: usize = 128;
/// Open ranks scanned for one inquiry.
pub const INQUIRY_RANKS_SCANNED: u32 = 4_096;
/// One register's changes are relayed at most `RELAY_BURST` times in this window: once a second.
pub const RELAY_WINDOW: Span = Span::seconds(4);
pub const RELAY_BURST: u32 = 4;
/// Changes of a beacon that are relayed in `RELAY_WINDOW`: beacons come as often as a plan allows.
pub const RELAY_BURST_BEACON: u32 = 40;
/// Minimum age before a displaced rollout is retired: the ballots that complete it may still be in flight.
pub const RETIRE_AFTER: Span = Span::seconds(60);
/// Censuses kept beside those that a kept manifest pins.
pub const CENSUSES_MAX: usize = 8;
/// Concurrent syncs.
pub const SYNCS_MAX: usize = 64;
/// A peer whose digest differs is asked for a sync when nothing has changed here for this long.
pub const SETTLED_AFTER: Span = Span::milliseconds(1500);
/// A node that was trying, or healthy but not yet baked, and has been silent for its trial time and this long counts as bad.
pub const SILENCE: Span = Span::seconds(60);
/// How often the driver reports that a fetch is making progress.
pub const RECEIVING_EVERY: Span = Span::seconds(10);
/// A rollout does not count as stalled while its bytes arrived within this time.
pub const RECEIVING_TIMEOUT: Span = Span::seconds(60);
/// An open member that has neither voted nor been heard from for this long is off, and does not get the plan's `stage_s`.
pub const UNHEARD_MAX: Span = Span::seconds(30);
/// A member that is heard from and has not begun keeps a rollout from being done for at most this long.
pub const OVERDUE_MAX: Span = Span::seconds(24 * 3600);
/// A silent machine is doubtful rather than bad if most of its zone, and at least this many, fell silent with it.
pub const OUTAGE_WITNESSES: usize = 2;
/// How long a juror first waits for a proposal that is due.
pub const LEADER_TIMEOUT: Span = Span::seconds(30);
/// The timeout doubles with each term that opens nothing.
pub const LEADER_TIMEOUT_MAX: Span = Span::seconds(480);
/// How long the old version is probed after a revert before the failure counts as doubtful.
pub const REPROBE: Span = Span::seconds(10);
/// The same after a rule fired, since the old version must answer enough requests first.
pub const REMEASURE: Span = Span::seconds(60);
/// After a crash of the new version, the old one must run for twice as long and this time more.
pub const OUTLAST_MIN: Span = Span::seconds(2);
/// A crash that takes longer to come has hardly to do with the start.
pub const OUTLAST_MAX: Span = Span::seconds(35);
/// The driver is asked again, in case it has lost the request.
pub const MIGRATE_ASK_EVERY: Span = Span::seconds(10);
pub const MEASURE_EVERY_MIN: Span = Span::seconds(1);
pub const MEASURE_EVERY_MAX: Span = Span::seconds(5);
/// How long samples are kept, and so the longest window of a value.
pub const SAMPLES_KEPT: Span = Span::seconds(60);
/// Between votes with numbers, unless a plan's trial and bake are short.
pub const REPORT_EVERY: Span = Span::seconds(30);
/// How long after a vote a ballot may arrive that was cast without knowing it.
pub const BALLOTS_CROSS_FOR: Span = Span::seconds(10);
/// Between two looks at a trial that its requests keep open, or at an old version that has yet to recover.
pub const JUDGE_AGAIN: Span = Span::seconds(5);
/// How long a fault is borne while other machines have it too, or the old version does.
pub const WITNESSED_MAX: Span = Span::seconds(120);
/// How long a fault that may be an outage is borne in a release that may change data, or if it has come with the switch
/// and hits both versions.
pub const PATIENCE_WITH_DATA: Span = Span::seconds(30);
/// For so long after its switch a done release is watched however many requests it has served, and for any fault.
pub const WATCH_MIN: Span = Span::seconds(300);
/// How long a fault is borne in a done release that had served well, since it may be an outage.
pub const WATCH_PATIENCE: Span = Span::seconds(60);
/// The longest watch, in seconds.
pub const WATCH_MAX_S: u32 = 24 * 3600;
/// How long after its time a trial without a verdict may keep that of another component waiting.
pub const OTHER_TRIAL_WAIT_MAX: Span = Span::seconds(180);
/// Pause before the last trial if the old version has not recovered. By then its history shows what has become usual.
pub const LAST_TRIAL_BACKOFF: Span = Span::seconds(300);
/// Pause before the next trial after a doubtful failure.
pub const DOUBT_BACKOFF: Span = Span::seconds(60);
/// For a done release that pause doubles, up to this while no other version works here.
pub const RETRY_PAUSE_DOWN_MAX: Span = Span::seconds(5 * 60);
/// The same while the old version is well, since each trial disturbs it.
pub const RETRY_PAUSE_MAX: Span = Span::seconds(3600);
/// The first and the longest pause for a service that is down, and that no other machine can run (L12).
pub const RETRY_PAUSES_IN_PLACE: (Span, Span) = (Span::seconds(5), Span::seconds(30));
/// The first and the longest pause where a trial restarts the agent or the machine.
pub const RETRY_PAUSES_OF_RESTARTS: (Span, Span) = (Span::seconds(15 * 60), Span::seconds(24 * 3600));
/// The least extension of a trial whose probes fail, but not yet often enough for a verdict.
pub const VERDICT_EXTENSION_MIN: Span = Span::seconds(60);
/// A pass over due work visits every rollout. A node with more than this many lets inputs share a pass.
pub const FEW_ROLLOUTS_MAX: usize = 16;
/// It then rests for a millisecond for every so many rollouts, up to `PASS_PAUSE_MAX`.
pub const ROLLOUTS_PER_PAUSE_MS: u64 = 2;
pub const PASS_PAUSE_MAX: Span = Span::milliseconds(200);
/// A `Trying` vote that too few jurors have acknowledged is sent again this often.
pub const ANNOUNCE_EVERY: Span = Span::seconds(1);
/// Jurors that have retired the release never acknowledge it. After this the node asks for fresh news again, and stops
/// blocking other trials.
pub const ANNOUNCE_TIMEOUT: Span = Span::seconds(30);
/// After this long without acknowledgements, jurors may have replaced the member.
pub const ANNOUNCE_STALE: Span = Span::seconds(5);
/// Jurors whose news a node awaits before it activates are asked this often.
pub const FRESHEN_EVERY: Span = Span::milliseconds(500);
/// A node pauses after this long without news from a jury that does not answer while the wave is full.
pub const FRESHEN_TIMEOUT: Span = Span::seconds(45);
/// The pause before jurors are asked again without a full mesh. It grows with the time that has passed.
pub const CANVASS_PAUSE_MIN: Span = Span::seconds(1);
pub const CANVASS_PAUSE_MAX: Span = Span::seconds(8);
/// In a large fleet, the shortest period of what every juror must check or may send: votes with numbers, and inquiries.
pub const LARGE_PERIOD_MIN: Span = Span::seconds(5);
/// Each time, so many more jurors are asked.
pub const CANVASS_WIDENS_BY: usize = 6;
/// Between two frames of votes and beacons to a partner in a circle.
pub const CIRCLE_EVERY: Span = Span::milliseconds(330);
/// In a large fleet, nobody stands in for a silent partner until a rollout has been here so long.
pub const CIRCLE_FORMS_WITHIN: Span = Span::seconds(2);
/// In a large fleet, so many votes and beacons for one partner are offered by name. Fewer are not worth the two more frames.
pub const CIRCLE_OFFERS_FROM: usize = 8;
/// The other peers are asked for an offered vote, beacon or ballot after this.
pub const PULL_TIMEOUT: Span = Span::seconds(2);
/// Such facts that a node awaits, and the further peers that it remembers for each. Beyond either, it asks at once.
pub const PULLS_MAX: usize = 16_384;
pub const PULL_OFFERERS_MAX: usize = 16;
/// How long a juror of a large fleet relies on the leader to spread its ballot. There and back are some fifteen hops, and
/// gossip from all jurors would be the worst answer to a fleet that is merely slow.
pub const BALLOT_PATIENCE: Span = Span::seconds(8);
/// How long the leader gathers the ballots that come after the quorum.
pub const LATE_BALLOTS_WAIT: Span = Span::seconds(1);
/// A member of a large fleet that has not voted so long after a rollout's arrival says that it is there.
pub const PRESENCE_WAIT: Span = Span::seconds(2);
/// A member that has been silent since the rollout began still gets this long once it is open.
pub const ABSENT_GRACE: Span = Span::seconds(5);
/// Jurors to which a member hands a beacon, and a vote that changes its state.
pub const BEACON_COPIES: usize = 2;
pub const VOTE_COPIES: usize = 3;
/// How often a juror shows another which votes it holds, and of how many ranks.
pub const COMPARE_VOTES_EVERY: Span = Span::seconds(5);
pub const VOTE_MARKS_MAX: u32 = 1_024;
/// Without a full mesh, how often a sync is with any member, and not with a neighbour.
pub const SYNC_DISTANT_EVERY: Span = Span::seconds(600);
/// Without a full mesh, the syncs that a node awaits at once while it recovers.
pub const RECOVERY_SYNCS_MAX: usize = 8;
/// Documents in one offer, and awaited from one peer.
pub const OFFER_ENTRIES_MAX: usize = 32;
/// Offered documents that a node awaits, and the peers that it remembers for each.
pub const OFFERS_MAX: usize = 256;
pub const OFFERERS_MAX: usize = 32;
/// The next peer is asked for an offered document after this, plus the time for its bytes at 2 Mbit/s.
pub const OFFER_TIMEOUT: Span = Span::seconds(2);
pub const OFFER_BYTES_PER_MILLISECOND: u64 = 250;
/// Without a full mesh, a fetch looks beyond its neighbours once nothing has arrived for this long. The agent reports
/// progress every 10 s.
pub const SOURCE_STALL: Span = Span::seconds(12);
/// The pause between its rounds, which doubles.
pub const SOURCE_PAUSE_MIN: Span = Span::milliseconds(500);
pub const SOURCE_PAUSE_MAX: Span = Span::seconds(30);
/// So many members turn first to the same member of a lower rank.
pub const SOURCE_FAN_OUT: u32 = 3;
/// The jurors that know a release's publisher, the claims that each keeps, and how often it names them.
pub const PUBLISHER_KEEPERS: usize = 4;
pub const PUBLISHERS_MAX: usize = 3;
pub const PUBLISHER_ANSWERS_PER_SECOND: u8 = 2;
/// Without a full mesh, a small fetch keeps to the linked members of a site that would take more dials than this.
pub const SITE_DIALS_MAX: usize = 8;
/// Lower lanes wait for this long behind a release that gets no news from its jurors.
pub const LANE_WAIT_MAX: Span = Span::seconds(10);
/// Pause after `FRESHEN_TIMEOUT`.
pub const FRESHEN_PAUSE: Span = Span::seconds(10);
/// Minimum interval between beacons signed on request. Their rising count proves freshness without clock or nonce.
pub const BEACON_ON_DEMAND_EVERY: Span = Span::milliseconds(100);
/// A switch that the driver has not answered by then counts as failed.
pub const SWITCH_TIMEOUT: Span = Span::seconds(120);
/// A revert that failed is tried again after this.
pub const REVERT_RETRY: Span = Span::seconds(1);
/// Retry interval for an installed version that fails to start.
pub const START_RETRY: Span = Span::seconds(5);
/// Votes of large rollouts are counted together this often, not one by one.
pub const COUNT_EVERY: Span = Span::milliseconds(200);
/// Rollouts of more members than this count as large.
pub const COUNT_AT_ONCE_MAX: u32 = 256;
/// Members of the site that are silent for longer are not relied on: two idle beacon periods.
pub const SITE_SILENCE: Span = Span::seconds(120);
/// Complete copies of a live release elsewhere before a node drops bytes that it does not need; two may fail at once.
pub const COPIES_ENOUGH: usize = 3;
/// If no member reports holding a release by then, all linked peers are asked for it.
pub const NO_HOLDER_TIMEOUT: Span = Span::seconds(5);
/// Holders named to a fetch.
pub const HOLDERS_MAX: usize = 64;
/// Platforms of one release.
pub const BUILDS_MAX: usize = 8;
/// Time a trial may take beyond twice `trial_s`: the announcement, two switches and reprobing the old version.
pub const TRIAL_EXTRA: Span = Span(ANNOUNCE_TIMEOUT.0 + 2 * SWITCH_TIMEOUT.0 + 2 * REPROBE.0);

/// The fetch of a later release goes first until nothing of it has arrived for this long.
pub const SUCCESSOR_STALL: Span = Span::seconds(60);
/// A failed fetch or staging is tried again after this, doubling up to `STAGE_RETRY_MAX`.
pub const STAGE_RETRY: Span = Span::seconds(5);
/// Longest pause between two tries to stage.
pub const STAGE_RETRY_MAX: Span = Span::seconds(300);
/// Shorter for a release that the machine refused, since asking again costs nothing.
pub const REFUSED_RETRY_MAX: Span = Span::seconds(30);
/// A write that the driver reported as failed is tried again after this.
pub const PERSIST_RETRY: Span = Span::seconds(2);
/// With no beacon from f+1 electors for this long while linked, a freeze is suspected.
pub const FREEZE_AFTER: Span = Span::seconds(600);
/// A clock is wrong if it is further than this from most electors'. Their readings can be a minute old.
pub const CLOCK_TOLERANCE_S: u64 = 90;
/// Readings of other clocks count if they are this close to the newest.
pub const CLOCKS_COMPARED_WITHIN: Span = Span::seconds(600);
pub const CLOCK_READING_KEPT: Span = Span::seconds(7 * 24 * 3600);
/// Time beyond its own limit for a ring's check to begin and be reported.
pub const CHECK_EXTRA: Span = Span::seconds(30);
/// Between the last revert of a bundle's part and the first of the part before.
pub const PART_REVERT_MARGIN: Span = Span::seconds(10);
pub const LEASE_ANSWER_TIMEOUT: Span = Span::seconds(3);
/// Until then a claim goes again this often to the grantors that have not answered it.
pub const LEASE_REPEAT_EVERY: Span = Span::seconds(1);
/// Mean pause after a refusal, in the normal lane.
pub const LEASE_RETRY: Span = Span::seconds(1);
pub const LEASE_RETRY_LARGE: Span = Span::seconds(10);
/// A trial may begin under a lease for this long after it was asked for.
pub const LEASE_BEGIN_WITHIN: Span = Span::seconds(30);
pub const LEASE_RENEW_EVERY: Span = Span::seconds(60);
/// A grantor that must refuse asks each holder this often whether it still needs its lease.
pub const LEASE_REMIND_EVERY: Span = Span::seconds(5);
/// How long a release is remembered, so that its request is not granted if that arrives later.
pub const LEASE_ROUND_KEPT: Span = Span::seconds(60);
/// The least silence after which a member uses up a place of a budget.
pub const DOWN_AFTER_MIN: Span = Span::seconds(10);
/// Questions that a grantor sends at once, over all its roll calls. The answers stay below `JURY_BEACONS_PER_SECOND`.
pub const ROLL_BATCH: usize = 20;
pub const ROLL_BATCH_EVERY: Span = Span::milliseconds(100);
/// A member that lets so many questions pass is silent. That takes about `DOWN_AFTER_MIN`.
pub const ROLL_QUESTIONS: u8 = 3;
pub const ROLL_ANSWER_TIMEOUT: Span = Span::seconds(3);
/// The least pause before a member that was silent or on trial is asked again.
pub const ROLL_ASK_AGAIN_AFTER: Span = Span::seconds(10);
/// How long the answers to a roll call count, beyond the time that its questions may take.
pub const ROLL_REUSED_FOR: Span = Span::seconds(30);
/// How long after that the absent are remembered. It is more than the longest pause between a machine's claims.
pub const ROLL_KEPT: Span = Span::seconds(60);
/// The least pause of a machine whose claim waits for a roll call.
pub const LEASE_PENDING_PAUSE_MIN: Span = Span::milliseconds(500);
/// How long a machine that gets no place stays with the grantor that calls the roll. It doubles with each.
pub const FIRST_GRANTOR_PATIENCE: Span = Span::seconds(60);
/// After so many answers of others, a first grantor that was silent is asked again.
pub const STAND_IN_ANSWERS: u8 = 16;

pub const REPLICAS_MAX: u16 = 10_000;
/// A directive names all their machines.
pub const STATEFUL_REPLICAS_MAX: u16 = 64;
/// Pairs of a component with replicas and an audience.
pub const GROUPS_MAX: usize = 4 * COMPONENTS_MAX;
/// Ports of one replica.
pub const PORTS_MAX: usize = 256;
pub const DIRECTIVES_MAX: u16 = 4_096;
/// Each holder sends every heartbeat to all of them.
pub const GRANTORS_MAX: usize = 7;
/// Voters of which a machine remembers the census that they have adopted. Only members of committees are asked.
pub const ADOPTIONS_MAX: usize = 1_024;
/// How long an agent that starts waits for the voters of other environments, which may know what its disk has lost.
pub const OTHER_ENVIRONMENTS_AWAITED: Span = Span::seconds(3);
/// Machines that keep a release's files without running it, beyond one for each replica.
pub const SPARES_MIN: u64 = 8;
pub const HEARTBEAT_EVERY: Span = Span::seconds(1);
/// For a machine whose replicas are at rest, and for all where there are more members than [`JURY_MAX`].
pub const HEARTBEAT_EVERY_SLOW: Span = Span::seconds(5);
/// A machine's replicas are at rest once it has had nothing new to report for this long.
pub const REPLICAS_REST_AFTER: Span = Span::seconds(10);
/// Between heartbeats that bring news.
pub const HEARTBEAT_PAUSE_MIN: Span = Span::milliseconds(50);
/// A shorter silence moves no replica. One at rest is given no more time, so it bears four seconds less.
pub const SILENCE_TOLERATED: Span = Span::seconds(10);
/// How long the seats of an agent that has ended in order are kept.
pub const RESTART_GRACE: Span = Span::seconds(120);
/// An exclusive replica begins to stop this long before its lease ends at the grantors.
pub const EXCLUSIVE_EXTRA: Span = Span::seconds(8);
/// It is killed this long before. That allows for clocks whose rates differ by 5 %, and a second for the kill.
pub const EXCLUSIVE_MARGIN: Span = Span::seconds(2);
/// The grants that make a majority for a new seat must be this recent.
pub const CLAIM_WITHIN: Span = Span::seconds(2);
/// How long a replica that was installed at the start waits for the grantors.
pub const RESUME_WITHIN: Span = Span::seconds(3);
/// How long the planner waits for offers; five times that in a large fleet.
pub const OFFERS_WITHIN: Span = Span::milliseconds(300);
/// The pause before it asks again, doubling up to `PLAN_RETRY_MAX`.
pub const PLAN_RETRY: Span = Span::milliseconds(500);
pub const PLAN_RETRY_MAX: Span = Span::seconds(8);
/// The next grantor steps in when a seat has been free for this long.
pub const PLANNER_PATIENCE: Span = Span::seconds(20);
/// A machine that has lost a seat, or ignored an invitation, comes last for this long.
pub const DOUBTED_FOR: Span = Span::seconds(600);
/// A replica that fails for longer may be moved, but only `FAILING_MOVES_MAX` of a group in `FAILING_MOVES_WITHIN`.
pub const FAILING_TOLERATED: Span = Span::seconds(45);
pub const FAILING_MOVES_MAX: usize = 2;
pub const FAILING_MOVES_WITHIN: Span = Span::seconds(6 * 3600);
/// A replica that was asked to make way stays if it is not replaced in this time.
pub const VACATE_FOR: Span = Span::seconds(300);
/// How long a reboot waits for the machine's replicas to be replaced.
pub const REBOOT_DRAIN_MAX: Span = Span::seconds(120);
/// How long a package manager may take for an upgrade.
pub const UPGRADE_INSTALL_MAX: Span = Span::seconds(3_600);
/// An upgrade may restart the agent, lose power and reboot.
pub const UPGRADE_BOOTS_EXTRA: u8 = 3;
/// Between the samples in a group's history.
pub const USAGE_EVERY: Span = Span::seconds(10);
/// An older measurement of a replica is not reported.
pub const USAGE_KEPT: Span = Span::seconds(15);

/// Beacon period while every live rollout only waits.
pub const BEACON_RESTING: Span = Span::seconds(60);
/// How long a busy machine may put a switch off, unless the plan says otherwise; and in the critical lane.
pub const BUSY_DEFAULT: Span = Span::seconds(4 * 3600);
pub const BUSY_CRITICAL: Span = Span::seconds(600);

/// The least and the most seconds between a device's regular check-ins.
pub const CHECK_IN_EVERY_RANGE_S: (u32, u32) = (1, 7 * 24 * 3600);
pub const CHECK_IN_PAUSE_MIN: Span = Span::milliseconds(200);
/// The pause after a check-in that failed, doubling up to the interval.
pub const CHECK_IN_RETRY: Span = Span::seconds(4);
/// In case the driver does not say that one failed. A whole census may have to cross a slow line.
pub const CHECK_IN_TIMEOUT: Span = Span::seconds(600);
/// A trial fails if the device cannot check in for this long at its end.
pub const CHECK_IN_AFTER_TRIAL: Span = Span::seconds(120);
/// Check-ins in a row that a device makes because the answer was not complete.
pub const FOLLOW_UPS_MAX: u8 = 8;
/// How old a hub's word may be that there is room.
pub const NEWS_FRESH_FOR: Span = Span::seconds(10);
/// After an announcement that got too few consents, doubling up to the interval.
pub const REFUSED_PAUSE: Span = Span::seconds(15);
/// How often a device looks whether its rules are clear, once its bake is over.
pub const BAKE_RECHECK: Span = Span::seconds(5);
/// Rollouts in a check-in.
pub const HELD_MAX: usize = 4 * COMPONENTS_MAX;
/// Pins and kills that a device lists at every check-in.
pub const ORDERS_LISTED_MAX: usize = 32;
pub const HUBS_NAMED_MAX: usize = 7;
/// A smaller census or inventory costs less than the second check-in that a patch takes.
pub const PATCHED_FROM_BYTES: usize = 4_096;
/// Documents that a hub keeps ready for patches.
pub const TABLES_MAX: usize = 4;
/// Announcements for which a hub gathers consents.
pub const GATHERED_MAX: usize = 8_192;
/// Devices that may keep a link with one hub.
pub const DEVICE_LINKS_KEPT_MAX: usize = 64;
/// Changes within this time cause one word to linked devices.
pub const NEWS_PAUSE: Span = Span::milliseconds(500);
pub const SHARE_SIGHTINGS_EVERY: Span = Span::seconds(2);
pub const SIGHTINGS_PER_FRAME_MAX: usize = 256;
/// One silent device is replaced for so many good ones.
pub const GOOD_PER_SILENT_DEVICE: u32 = 4;

const _: () = assert!(SUMMARY_ENTRIES_MAX * 24 + 256 <= FRAME_MAX, "a page of a summary fits a frame");
const _: () = assert!(ROLLOUTS_MAX < ROLLOUTS_KEPT_MAX && ROLLOUTS_KEPT_MAX <= AUDIENCES_MAX);
const _: () =
    assert!(STATEMENT_MAX + SIGNATURES_MAX * 96 + 256 <= FRAME_MAX, "small facts fit a gossiped frame");
const _: () =
    assert!(MANIFEST_MAX <= CENSUS_MAX && POLICY_MAX <= CENSUS_MAX, "the census is the largest fact");
const _: () = assert!(MEMBERS_MAX * 39 + 3 * LABELS_MAX * 8 <= CENSUS_MAX, "a full census fits its bound");

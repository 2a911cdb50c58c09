//! Egress budgets: limit a publisher's upload to a multiple of a release's size, as long as others can serve.
//!
//! The first copy of each piece is always sent, and the rest of the budget pays for further copies. Once it is spent,
//! requests are referred to earlier receivers. If none is left, the piece is sent anyway and counted as over budget:
//! **a budget never strands the fleet**.
//!
//! The size counts only blobs of which something was sent, so unused chunks do not inflate the budget for a delta.

use std::collections::{BTreeMap, VecDeque};

use serde::{Deserialize, Serialize};

use super::pieces::PieceSet;
use super::upload::PieceId;
use super::wire::PEERS_NAMED_MAX;
use super::{BLOB_BYTES_MAX, piece_count, piece_range};
use crate::digest::Digest;
use crate::identity::NodeId;
use crate::time::{Span, Time};

/// The oldest budget is evicted first.
pub const BUDGETS_MAX: usize = 64;

/// Over all budgets.
pub const BUDGETED_BLOBS_MAX: usize = 262_144;

/// Smallest multiple, in thousandths. Everything must be sent at least once.
pub const PERMILLE_MIN: u32 = 1_000;

/// The greatest multiple, in thousandths.
pub const PERMILLE_MAX: u32 = 1_000_000;

/// How long a requester that tried every referral is deferred while a receiver is still connected and may yet deliver.
/// Equals the requester's own longest wait on a referral.
pub const STRANDED_TIMEOUT: Span = Span::seconds(60);

/// Limit on the deferred and over-budget pieces remembered.
const DEFERRED_MAX: usize = 4_096;

/// The operator gave an invalid budget. Nothing was changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum BudgetError {
    #[error("a budget of {0} thousandths of the payload is not between {PERMILLE_MIN} and {PERMILLE_MAX}")]
    Multiple(u32),
    #[error("budgets name more than {BUDGETED_BLOBS_MAX} blobs")]
    TooMany,
}

/// What was sent of a release, and what may still be sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EgressReport {
    /// The digest of the release's rollout.
    pub release: Digest,
    /// The budget, in thousandths of the payload.
    pub permille: u32,
    /// Total size of the blobs of which anything was sent.
    pub payload_bytes: u64,
    /// Bytes sent, counting each piece once.
    pub distinct_bytes: u64,
    /// Bytes sent or promised.
    pub sent_bytes: u64,
    pub left_bytes: u64,
    /// Bytes sent beyond the budget, because nobody else could be asked for them.
    pub beyond_bytes: u64,
    /// Requests that were referred to others because the budget was spent.
    pub referred: u64,
}

impl EgressReport {
    /// Copies of the payload that were sent, in thousandths.
    pub fn copies_permille(&self) -> u64 {
        let sent = u128::from(self.sent_bytes) * 1000;
        u64::try_from(sent / u128::from(self.payload_bytes.max(1))).unwrap_or(u64::MAX)
    }
}

/// The persisted form of a budget and its accounts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EgressRecord {
    pub release: Digest,
    /// The budget, in thousandths of the payload.
    pub permille: u32,
    pub sent_bytes: u64,
    /// Requests referred to others.
    pub referred: u64,
    pub blobs: Vec<BlobRecord>,
}

/// The account of one blob.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BlobRecord {
    pub blob: Digest,
    pub bytes: u64,
    /// Pieces that were sent, as in [`PieceSet::to_bytes`] in hexadecimal digits; empty for none.
    #[serde(default)]
    pub sent: String,
    /// The most recent receivers.
    #[serde(default)]
    pub receivers: Vec<NodeId>,
}

/// Whether the budget allows sending a piece.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BudgetState {
    /// No budget covers the blob.
    Unlimited,
    /// This is a first copy, or enough budget is left.
    Available,
    /// It was sent, and the budget is spent.
    Spent,
}

#[derive(Default)]
struct EgressBudget {
    permille: u32,
    payload: u64,
    distinct: u64,
    sent: u64,
    referred: u64,
}

impl EgressBudget {
    fn limit(&self) -> u64 {
        let limit = u128::from(self.payload) * u128::from(self.permille) / 1000;
        u64::try_from(limit).unwrap_or(u64::MAX)
    }
}

struct Account {
    release: Digest,
    bytes: u64,
    /// None before anything was sent.
    sent: Option<PieceSet>,
    /// Newest last, and whether their stream to us is open.
    receivers: VecDeque<(NodeId, bool)>,
}

/// The budgets of all releases.
#[derive(Default)]
pub struct Egress {
    budgets: BTreeMap<Digest, EgressBudget>,
    order: VecDeque<Digest>,
    accounts: BTreeMap<Digest, Account>,
    deferred_since: BTreeMap<PieceId, Time>,
    deferred_order: VecDeque<PieceId>,
    /// Drained by [`Egress::take_stranded`].
    stranded: VecDeque<(Digest, PieceId)>,
}

impl Egress {
    /// Sets or changes the budget of `release` and adds `blobs`, with their sizes. Bytes already sent stay counted. A
    /// blob belongs to the release that listed it last.
    pub fn set(
        &mut self,
        release: Digest,
        permille: u32,
        blobs: &[(Digest, u64)],
    ) -> Result<(), BudgetError> {
        if !(PERMILLE_MIN..=PERMILLE_MAX).contains(&permille) {
            return Err(BudgetError::Multiple(permille));
        }
        let new = blobs.iter().filter(|(blob, _)| !self.accounts.contains_key(blob)).count();
        if self.accounts.len() + new > BUDGETED_BLOBS_MAX {
            return Err(BudgetError::TooMany);
        }
        if !self.budgets.contains_key(&release) {
            self.order.push_back(release);
            if self.order.len() > BUDGETS_MAX {
                self.drop_oldest();
            }
        }
        self.budgets.entry(release).or_default().permille = permille;
        for (blob, bytes) in blobs {
            let known = self.accounts.get(blob);
            if *bytes > BLOB_BYTES_MAX || known.is_some_and(|known| known.release == release) {
                continue;
            }
            let account = Account { release, bytes: *bytes, sent: None, receivers: VecDeque::new() };
            self.accounts.insert(*blob, account);
        }
        Ok(())
    }

    /// Restores a budget from an earlier run, skipping inconsistent entries.
    pub fn restore(&mut self, record: &EgressRecord) -> Result<(), BudgetError> {
        let blobs: Vec<(Digest, u64)> = record.blobs.iter().map(|blob| (blob.blob, blob.bytes)).collect();
        self.set(record.release, record.permille, &blobs)?;
        let Some(budget) = self.budgets.get_mut(&record.release) else { return Ok(()) };
        budget.sent = budget.sent.saturating_add(record.sent_bytes);
        budget.referred = budget.referred.saturating_add(record.referred);
        for blob in record.blobs.iter().filter(|blob| !blob.sent.is_empty()) {
            let Some(account) = self.accounts.get_mut(&blob.blob) else { continue };
            let bytes = hex::decode(&blob.sent).unwrap_or_default();
            let Some(sent) = PieceSet::from_bytes(piece_count(account.bytes), &bytes) else { continue };
            if account.sent.is_some() {
                continue;
            }
            budget.payload += account.bytes;
            budget.distinct += bytes_of(account.bytes, &sent);
            account.sent = Some(sent);
            account.receivers =
                blob.receivers.iter().take(PEERS_NAMED_MAX).map(|peer| (*peer, false)).collect();
        }
        Ok(())
    }

    /// All budgets with their accounts.
    pub fn records(&self) -> Vec<EgressRecord> {
        let record = |release: &Digest| {
            let budget = self.budgets.get(release)?;
            let of_release = self.accounts.iter().filter(|(_, account)| account.release == *release);
            let blobs = of_release.map(|(blob, account)| BlobRecord {
                blob: *blob,
                bytes: account.bytes,
                sent: account.sent.as_ref().map(|sent| hex::encode(sent.to_bytes())).unwrap_or_default(),
                receivers: account.receivers.iter().map(|(peer, _)| *peer).collect(),
            });
            Some(EgressRecord {
                release: *release,
                permille: budget.permille,
                sent_bytes: budget.sent,
                referred: budget.referred,
                blobs: blobs.collect(),
            })
        };
        self.order.iter().filter_map(record).collect()
    }

    /// The status of each budget, oldest first.
    pub fn reports(&self) -> Vec<EgressReport> {
        let report = |release: &Digest| {
            self.budgets.get(release).map(|budget| EgressReport {
                release: *release,
                permille: budget.permille,
                payload_bytes: budget.payload,
                distinct_bytes: budget.distinct,
                sent_bytes: budget.sent,
                left_bytes: budget.limit().saturating_sub(budget.sent),
                beyond_bytes: budget.sent.saturating_sub(budget.limit()),
                referred: budget.referred,
            })
        };
        self.order.iter().filter_map(report).collect()
    }

    pub fn is_empty(&self) -> bool {
        self.order.is_empty()
    }

    /// Pops the next piece that was sent over budget, with its release.
    pub fn take_stranded(&mut self) -> Option<(Digest, PieceId)> {
        self.stranded.pop_front()
    }

    pub(super) fn budget_state(&self, piece: PieceId, bytes: u32) -> BudgetState {
        let Some((account, budget)) = self.lookup(&piece.0) else { return BudgetState::Unlimited };
        let Some(sent) = &account.sent else { return BudgetState::Available };
        // Reserve budget for the first copies still to be sent.
        let set_aside = budget.payload - budget.distinct;
        let fits = budget.sent.saturating_add(u64::from(bytes)).saturating_add(set_aside) <= budget.limit();
        if !sent.contains(piece.1) || fits { BudgetState::Available } else { BudgetState::Spent }
    }

    /// Receivers of the blob other than `asker`, newest first.
    pub(super) fn receivers(&self, blob: &Digest, asker: NodeId) -> impl Iterator<Item = NodeId> {
        let receivers = self.accounts.get(blob).into_iter().flat_map(|account| account.receivers.iter());
        receivers.rev().map(|(peer, _)| *peer).filter(move |peer| *peer != asker)
    }

    /// Counts a referral caused by a spent budget.
    pub(super) fn count_referral(&mut self, blob: &Digest) {
        if let Some(account) = self.accounts.get(blob)
            && let Some(budget) = self.budgets.get_mut(&account.release)
        {
            budget.referred = budget.referred.saturating_add(1);
        }
    }

    /// Whether `asker`, having tried every referral, must be served over budget.
    pub(super) fn is_stranded(&mut self, now: Time, piece: PieceId, asker: NodeId) -> bool {
        let Some(account) = self.accounts.get(&piece.0) else { return true };
        if !account.receivers.iter().any(|(peer, here)| *here && *peer != asker) {
            return true;
        }
        while let Some(oldest) = self.deferred_order.front()
            && (self.deferred_order.len() >= DEFERRED_MAX
                || self
                    .deferred_since
                    .get(oldest)
                    .is_none_or(|at| now.since(*at) > STRANDED_TIMEOUT.times(2)))
        {
            let oldest = *oldest;
            self.deferred_order.pop_front();
            self.deferred_since.remove(&oldest);
        }
        let since = *self.deferred_since.entry(piece).or_insert_with(|| {
            self.deferred_order.push_back(piece);
            now
        });
        now.since(since) >= STRANDED_TIMEOUT
    }

    /// Charges a granted piece to its budget.
    pub(super) fn charge(&mut self, piece: PieceId, bytes: u32) {
        let Some(account) = self.accounts.get_mut(&piece.0) else { return };
        let Some(budget) = self.budgets.get_mut(&account.release) else { return };
        let sent = account.sent.get_or_insert_with(|| {
            budget.payload += account.bytes;
            PieceSet::none(piece_count(account.bytes))
        });
        if sent.insert(piece.1) {
            budget.distinct += u64::from(bytes);
        }
        budget.sent = budget.sent.saturating_add(u64::from(bytes));
        if budget.sent > budget.limit() && self.stranded.len() < DEFERRED_MAX {
            self.stranded.push_back((account.release, piece));
        }
    }

    /// Undoes a charge. With `maybe_sent`, some bytes may have gone out, so they stay counted.
    pub(super) fn refund(&mut self, piece: PieceId, bytes: u32, maybe_sent: bool, others_have_it: bool) {
        let Some(account) = self.accounts.get_mut(&piece.0) else { return };
        let Some(budget) = self.budgets.get_mut(&account.release) else { return };
        if !maybe_sent {
            budget.sent = budget.sent.saturating_sub(u64::from(bytes));
        }
        if !others_have_it && account.sent.as_mut().is_some_and(|sent| sent.remove(piece.1)) {
            budget.distinct = budget.distinct.saturating_sub(u64::from(bytes));
        }
    }

    pub(super) fn add_receiver(&mut self, blob: &Digest, peer: NodeId) {
        let Some(account) = self.accounts.get_mut(blob) else { return };
        if account.receivers.back() == Some(&(peer, true)) {
            return;
        }
        account.receivers.retain(|(other, _)| *other != peer);
        account.receivers.push_back((peer, true));
        if account.receivers.len() > PEERS_NAMED_MAX {
            account.receivers.pop_front();
        }
    }

    /// The stream of `peer` ended: it may be gone, or have all it needs.
    pub(super) fn on_disconnect(&mut self, peer: NodeId) {
        for account in self.accounts.values_mut() {
            account
                .receivers
                .iter_mut()
                .filter(|(other, _)| *other == peer)
                .for_each(|(_, here)| *here = false);
        }
    }

    fn lookup(&self, blob: &Digest) -> Option<(&Account, &EgressBudget)> {
        let account = self.accounts.get(blob)?;
        Some((account, self.budgets.get(&account.release)?))
    }

    fn drop_oldest(&mut self) {
        if let Some(oldest) = self.order.pop_front() {
            self.budgets.remove(&oldest);
            self.accounts.retain(|_, account| account.release != oldest);
        }
    }
}

fn bytes_of(bytes: u64, pieces: &PieceSet) -> u64 {
    pieces.iter().filter_map(|piece| piece_range(bytes, piece)).map(|(_, length)| u64::from(length)).sum()
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use crate::identity::PublicKey;
    use crate::transfer::PIECE_BYTES;
    use crate::transfer::groups::{GroupSet, Share};
    use crate::transfer::upload::{HolderRole, PieceRequest, Upload, UploadDecision};

    const BLOB: Digest = Digest([7; 32]);
    const RELEASE: Digest = Digest([1; 32]);

    fn peer(number: u8) -> NodeId {
        PublicKey([number; 32])
    }

    fn wanted(piece: u32, tried: &[NodeId]) -> PieceRequest<'_> {
        let insist = tried.len() >= PEERS_NAMED_MAX;
        let of = 40 * u64::from(PIECE_BYTES);
        let share = Share::of(GroupSet::all(PIECE_BYTES), GroupSet::NONE, PIECE_BYTES).unwrap();
        PieceRequest {
            piece: (BLOB, piece),
            blob_bytes: of,
            share,
            bytes: PIECE_BYTES,
            tried,
            insist,
            role: HolderRole::Origin,
        }
    }

    /// A holder with a budget that has sent each of its 40 pieces once.
    fn spent(permille: u32) -> Upload {
        let mut upload = Upload::new(None);
        upload.egress.set(RELEASE, permille, &[(BLOB, 40 * u64::from(PIECE_BYTES))]).unwrap();
        for piece in 0..40 {
            let to = peer(u8::try_from(piece % 8).unwrap() + 1);
            assert_eq!(upload.request(Time(0), to, wanted(piece, &[])), UploadDecision::Queued);
            let serve = upload.next(Time(0)).unwrap();
            upload.sent(serve, true);
            upload.on_report(Time(0), to, BLOB, &[piece]);
        }
        upload
    }

    #[test]
    fn second_copies_are_served_only_within_the_budget() {
        let mut upload = spent(1_050);
        for piece in 0..2 {
            let holder = [peer(u8::try_from(piece).unwrap() + 1)];
            assert_eq!(upload.request(Time(1), peer(20), wanted(piece, &holder)), UploadDecision::Queued);
        }
        let report = upload.egress.reports()[0];
        assert_eq!((report.copies_permille(), report.left_bytes, report.beyond_bytes), (1_050, 0, 0));
        let tried = [peer(3)];
        assert_eq!(upload.request(Time(2), peer(20), wanted(2, &[])), UploadDecision::Refer(vec![peer(3)]));
        assert_eq!(upload.request(Time(2), peer(20), wanted(2, &tried)), UploadDecision::Busy);
        assert_eq!(upload.egress.reports()[0].referred, 1);
        assert_eq!(upload.egress.take_stranded(), None);
    }

    #[test]
    fn a_piece_nobody_else_holds_is_sent_over_budget_and_reported() {
        let mut upload = spent(1_000);
        let tried = [peer(3)];
        assert_eq!(
            upload.request(Time(1), peer(20), wanted(2, &tried)),
            UploadDecision::Busy,
            "peer 3 is here"
        );
        for number in 1..=8 {
            upload.on_disconnect(peer(number));
        }
        assert_eq!(
            upload.request(Time(2), peer(20), wanted(2, &tried)),
            UploadDecision::Queued,
            "all are gone"
        );
        let report = upload.egress.reports()[0];
        assert_eq!(report.beyond_bytes, u64::from(PIECE_BYTES));
        assert_eq!(upload.egress.take_stranded(), Some((RELEASE, (BLOB, 2))));
    }

    #[test]
    fn connected_holders_that_never_serve_cause_a_bounded_delay() {
        let mut upload = spent(1_000);
        let tried = [peer(3)];
        assert_eq!(upload.request(Time(1), peer(20), wanted(2, &tried)), UploadDecision::Busy);
        let later = Time(1) + STRANDED_TIMEOUT;
        assert_eq!(upload.request(later, peer(20), wanted(2, &tried)), UploadDecision::Queued);
    }

    #[test]
    fn a_revoked_grant_is_refunded() {
        let mut upload = Upload::new(None);
        upload.egress.set(RELEASE, 1_000, &[(BLOB, 3 * u64::from(PIECE_BYTES))]).unwrap();
        upload.request(Time(0), peer(1), wanted(0, &[]));
        upload.cancel(peer(1), (BLOB, 0));
        assert_eq!(upload.egress.reports()[0].sent_bytes, 0);
        upload.request(Time(0), peer(1), wanted(0, &[]));
        upload.next(Time(0)).unwrap();
        upload.on_disconnect(peer(1));
        // It may have been partly sent, so it stays counted, but it can still be requested again.
        assert_eq!(upload.egress.reports()[0].sent_bytes, u64::from(PIECE_BYTES));
        assert_eq!(upload.request(Time(1), peer(2), wanted(0, &[])), UploadDecision::Queued);
    }

    #[test]
    fn accounts_outlive_a_restart() {
        let before = spent(1_050);
        let records = before.egress.records();
        let mut upload = Upload::new(None);
        records.iter().for_each(|record| upload.egress.restore(record).unwrap());
        assert_eq!(upload.egress.records(), before.egress.records());
        assert_eq!(upload.egress.reports(), before.egress.reports());
        let insisting: Vec<NodeId> = (30..38).map(peer).collect();
        assert_eq!(
            upload.request(Time(0), peer(20), wanted(0, &[])),
            UploadDecision::Queued,
            "there is room for two"
        );
        assert_eq!(upload.request(Time(0), peer(20), wanted(1, &[])), UploadDecision::Queued);
        let referred = upload.request(Time(0), peer(20), wanted(2, &[]));
        assert_matches!(referred, UploadDecision::Refer(peers) if peers.len() == PEERS_NAMED_MAX);
        assert_eq!(
            upload.request(Time(0), peer(20), wanted(3, &insisting)),
            UploadDecision::Queued,
            "none is here now"
        );
    }

    #[test]
    fn budgets_are_bounded_in_multiple_and_number() {
        let mut egress = Egress::default();
        assert_eq!(egress.set(RELEASE, 999, &[]), Err(BudgetError::Multiple(999)));
        for number in 0..=BUDGETS_MAX {
            let mut name = [2; 32];
            name[0] = u8::try_from(number).unwrap();
            egress.set(Digest(name), 1_000, &[(Digest(name), 10)]).unwrap();
        }
        assert_eq!((egress.reports().len(), egress.accounts.len()), (BUDGETS_MAX, BUDGETS_MAX));
        let many: Vec<(Digest, u64)> =
            (0..=BUDGETED_BLOBS_MAX as u64).map(|number| (Digest::of(&number.to_le_bytes()), 1)).collect();
        assert_eq!(egress.set(RELEASE, 1_000, &many), Err(BudgetError::TooMany));
    }
}

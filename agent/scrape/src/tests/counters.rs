//! Changes between pages: resets, series that come and go, and several processes behind one port.

use proptest::prelude::*;

use super::*;

const WANTED: [Metric; 2] = [Metric::ErrorRatio, Metric::Requests];
const NOT_MEASURED: Outcome = Err(Missing::NotMeasured);

/// Two workers, under the ids of processes that run.
fn workers(instances: [u32; 2]) -> [Option<Process>; 2] {
    [
        Some(Process { pid: 1, instance: instances[0] }),
        Some(Process { pid: std::process::id(), instance: instances[1] }),
    ]
}

fn started(at: f64, page: &str) -> String {
    format!("{page}process_start_time_seconds {at}\n")
}

#[test]
fn a_reset_costs_one_sample() {
    let mut bench = Bench::new(&WANTED);
    assert_eq!(bench.read(&requests(1000, 50)), [NOT_MEASURED; 2]);
    assert_eq!(bench.read(&requests(1098, 52)), [share(2, 100), level(10.0)]);
    assert_eq!(bench.read(&requests(7, 0)), [NOT_MEASURED; 2]);
    assert_eq!(bench.read(&requests(56, 1)), [share(1, 50), level(5.0)]);
}

#[test]
fn a_restart_shows_by_its_start_time_although_counters_rose() {
    let created = |at: u32, page: String| format!("{page}http_requests_created{{code=\"200\"}} {at}\n");
    let mut bench = Bench::new(&WANTED);
    bench.read(&created(1_700_000_000, requests(0, 0)));
    bench.read(&created(1_700_000_000, requests(10, 0)));
    assert_eq!(bench.read(&created(1_700_000_099, requests(500, 0))), [NOT_MEASURED; 2]);
    assert_eq!(bench.read(&created(1_700_000_099, requests(600, 0))), [share(0, 100), level(10.0)]);
}

#[test]
fn a_start_time_that_always_changes_is_ignored() {
    let mut bench = Bench::new(&WANTED);
    let pages = (0..20).map(|round| started(1.7e9 + round as f64 / 1000.0, &requests(round * 100, 0)));
    assert_eq!(pages.map(|page| bench.read(&page)).last(), Some(vec![share(0, 100), level(10.0)]));
}

#[test]
fn series_may_appear_vanish_and_return() {
    let good = |count: u32| format!("http_requests_total{{code=\"200\"}} {count}\n");
    let mut bench = Bench::new(&[Metric::ErrorRatio]);
    bench.read(&good(1000));
    assert_eq!(bench.read(&requests(1010, 900)), [share(900, 910)]);
    assert_eq!(bench.read(&good(1020)), [share(0, 10)]);
    assert_eq!(bench.read(&requests(1030, 901)), [share(1, 11)], "returns with its past");
    bench.read(&good(1040));
    assert_eq!(bench.read(&requests(1050, 2)), [share(2, 12)], "returns from zero");
    assert_eq!(bench.read("up 1\n"), [Err(Missing::NotExposed)]);
    assert_eq!(bench.read(&requests(1060, 2)), [share(0, 10)]);
}

#[test]
fn what_was_not_read_before_does_not_count_from_zero() {
    let mut bench = Bench::new(&[Metric::ErrorRatio]);
    bench.read("http_requests_total{code=\"200\"} NaN\njobs_total 5000\n");
    bench.wanted.extend([exposed("jobs_total"), Metric::Cpu]);
    assert_eq!(bench.read(&(requests(9000, 0) + "jobs_total 5010\n")), [NOT_MEASURED; 2]);
    assert_eq!(bench.read(&(requests(9010, 0) + "jobs_total 5020\n")), [share(0, 10), level(1.0)]);
}

#[test]
fn instances_are_told_apart_and_their_rates_added() {
    for (by_process, by_start) in [(true, false), (false, true), (false, false)] {
        let mut bench = Bench::new(&WANTED);
        bench.pids = vec![7, 8];
        // In ten seconds the first serves 100 requests, the second 300.
        let mut read = |which: usize, round: u64| {
            let page =
                [requests(90_000 + 99 * round, round), requests(294 * round, 6 * round)][which].clone();
            let page = if by_start { started([1.7e9, 1.8e9][which], &page) } else { page };
            bench.read_from(workers([7, 8])[which].filter(|_| by_process), &page)
        };
        assert_eq!(read(0, 1), [NOT_MEASURED; 2]);
        assert_eq!(read(0, 2), [share(1, 100), level(20.0)], "the other is taken to be alike");
        assert_eq!(read(1, 3), [NOT_MEASURED; 2]);
        assert_eq!(read(0, 4)[0], share(2, 200));
        assert_eq!(read(1, 5), [share(12, 600), level(40.0)]);
        assert_eq!(read(0, 6), [share(2, 200), level(40.0)]);
    }
}

#[test]
fn an_instance_that_ended_or_is_idle_adds_nothing() {
    let [first, second] = workers([7, 8]);
    let mut bench = Bench::new(&[Metric::Requests]);
    bench.pids = vec![7, 8];
    for round in 0..4 {
        bench.read_from([second, first][round % 2], &requests(100 * round as u64, 0));
    }
    assert_eq!(bench.read_from(first, &requests(400, 0)), [level(20.0)]);
    bench.pids = vec![7];
    assert_eq!(bench.read_from(first, &requests(500, 0)), [level(10.0)]);
    bench.pids = vec![7, 9];
    let rounds = (6..20).map(|round| bench.read_from(first, &requests(100 * round, 0)));
    assert_eq!(rounds.last(), Some(vec![level(10.0)]));
}

#[test]
fn workers_that_pool_their_counters_are_counted_once() {
    let mut bench = Bench::new(&WANTED);
    bench.pids = vec![7];
    for (round, which) in (0..).zip([0, 1, 0, 0, 1, 0, 1, 1]) {
        let results = bench.read_from(workers([7, 7])[which], &requests(5000 + 98 * round, 2 * round));
        assert_eq!(results, if round < 2 { [NOT_MEASURED; 2] } else { [share(2, 100), level(10.0)] });
    }
    let recycled = Some(Process { pid: u32::MAX, instance: 7 });
    assert_eq!(bench.read_from(recycled, &requests(5000 + 98 * 8, 16)), [share(2, 100), level(10.0)]);
}

proptest! {
    #[test]
    fn workers_with_counters_of_their_own_never_count_more_than_was_served(
        pasts in [0..1_000_000_u64, 0..1_000_000],
        order in prop::collection::vec(0..2_usize, 1..40),
    ) {
        let mut bench = Bench::new(&[Metric::ErrorRatio]);
        bench.pids = vec![7];
        let mut counted = 0;
        for (round, which) in (0..).zip(&order) {
            let page = requests(pasts[*which] + 100 * round, 0);
            if let Ok(Sample::Share { count, .. }) = bench.read_from(workers([7, 7])[*which], &page)[0] {
                counted += count;
            }
            prop_assert!(counted <= 200 * round, "{counted} in round {round}");
        }
    }
}

# Restores to a time, when the clock was wrong for some commits. The pauses let the true time catch up with it.

# order_with_clock OFFSET NUMBER
order_with_clock() {
    set_clock "$1"
    order "$2"
    set_clock +0
}

begin_history() {
    new_orders
    snapshot
    order 1
}

# named_time NUMBER: prints that one of the times which a refusal has offered.
named_time() { grep -o -- '--at [0-9T:.-]*Z' <<<"$said" | sed -n "$1s/--at //p"; }

wrong_commits_far_from_the_time_do_not_matter() {
    local wanted
    begin_history
    order_with_clock +1h 2
    order_with_clock -1h 3
    order 4
    wanted=$(moment)
    order 5
    order_with_clock -1h 6
    order_with_clock +1h 7
    quietly restore_to "$wanted"
    expect_orders '1 2 3 4'
}

# a_wrong_commit_beside_the_time_is_the_users_choice OFFSET
a_wrong_commit_beside_the_time_is_the_users_choice() {
    local wanted without with
    begin_history
    wanted=$(moment)
    order_with_clock "$1" 2
    snapshot
    order 3
    refuses 'the clock was wrong' restore_to "$wanted"
    without=$(named_time 1) with=$(named_time 2)
    expect_orders '1 2 3'
    quietly restore_to "$with"
    expect_orders '1 2'
    quietly restore_to "$without"
    expect_orders 1
}

# Both readings fit the snapshots: the clock was ahead for one commit, or behind for all that follow.
a_time_that_the_clock_passed_twice_is_the_users_choice() {
    local wanted choice
    begin_history
    order_with_clock +40 2
    order 3
    wanted=$(moment)
    order 4
    sleep 41
    refuses 'last after 2' restore_to "$wanted"
    choice=$(grep -o 'REPLAY_CHOICE=[0-9]*' <<<"$said")
    quietly swell env set "$db" "$choice:2" --plan plan.toml
    quietly restore_to "$wanted"
    expect_orders '1 2 3'
}

a_snapshot_with_a_later_commit_is_refused() {
    local wanted
    new_orders
    order_with_clock +40 1
    snapshot
    wanted=$(moment)
    sleep 41
    order 2
    refuses 'the clock was wrong' restore_to "$wanted"
    quietly restore_to "$(named_time 1)"
    expect_orders 1
}

step_clocks() {
    wrong_commits_far_from_the_time_do_not_matter
    a_wrong_commit_beside_the_time_is_the_users_choice +1h
    a_wrong_commit_beside_the_time_is_the_users_choice -1h
    a_time_that_the_clock_passed_twice_is_the_users_choice
    a_snapshot_with_a_later_commit_is_refused
}

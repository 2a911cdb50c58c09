# Runs its arguments, which are apt's command line, and leaves the exit code in the file `result`.
# The packages in OLD_KERNELS are removed first.

export LC_ALL=C DEBIAN_FRONTEND=noninteractive UCF_FORCE_CONFFOLD=1
export APT_LISTCHANGES_FRONTEND=none APT_LISTBUGS_FRONTEND=none
# The agent restarts services itself, once the machine has all packages.
export NEEDRESTART_SUSPEND=1

# apt refuses to work until dpkg has taken in the journal of an interrupted run.
finish_interrupted() {
    timeout --kill-after 10 "$REPAIR_SECONDS" dpkg --force-confdef --force-confold --configure --pending >>repair.log 2>&1
}

# run_apt SECONDS WORD...
run_apt() {
    # Without a terminal of its own, dpkg stays in the process group that `timeout` ends.
    timeout --kill-after 10 "$@" -o Dpkg::Use-Pty=0 -o DPkg::Lock::Timeout=600 \
        -o Dpkg::Options::=--force-confdef -o Dpkg::Options::=--force-confold
}

[ -z "$(ls /var/lib/dpkg/updates)" ] || finish_interrupted
ends_at=$(($(date +%s) + INSTALL_SECONDS))
: >apt.log
if [ -n "$OLD_KERNELS" ]; then
    # If this fails, the installation shows whether there is room all the same.
    # shellcheck disable=SC2086 # one word for each package
    run_apt $((INSTALL_SECONDS / 3)) apt-get remove --yes --no-auto-remove $OLD_KERNELS >>apt.log 2>&1
fi
seconds_left=$((ends_at - $(date +%s)))
# The clock may have been set meanwhile.
[ "$seconds_left" -gt 0 ] && [ "$seconds_left" -le "$INSTALL_SECONDS" ] || seconds_left=$INSTALL_SECONDS
run_apt "$seconds_left" "$@" >>apt.log 2>&1
code=$?
[ $code = 0 ] || finish_interrupted
# What maintainer scripts have written must be on disk before the result is.
sync --file-system /etc /usr /var /boot
echo $code >result

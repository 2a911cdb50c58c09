# Run by tests/packages/run inside its container, beside two revisions of the package. The argument is deb or rpm.
set -euo pipefail
source "$(dirname "$0")/../harness/all.sh"
name_failing_lines

format=$1 config=/etc/groundswell/agent.toml data=/var/lib/groundswell
if [ "$format" = deb ]; then
    install=(apt-get install --yes --reinstall) remove=(apt-get remove --yes groundswell)
else
    # On Debian, rpm knows of no installed package.
    install=(rpm --upgrade --replacepkgs --nodeps) remove=(rpm --erase groundswell)
fi
agent() { systemctl show --value --property "$1" groundswell; }
services() { pgrep --full '^[^ ]*swell demo-service'; }
two_services() { [ "$(services | wc -l)" = 2 ]; }
runs_installed_program() { [ "/proc/$(agent MainPID)/exe" -ef /usr/bin/swell ] && swell status; }

step "an unfit machine is refused"
refuses "needs Linux 5.6" setarch --uname-2.6 "${install[@]}" "./1.$format"
refuses "this package is for" linux32 "${install[@]}" "./1.$format"
mount --mkdir -t tmpfs -o size=8m tmpfs $data
refuses "8 MiB are free" "${install[@]}" "./1.$format"
umount $data
[ ! -e /usr/bin/swell ]

step "installing starts nothing"
says "swell join" "${install[@]}" "./1.$format"
[ "$(agent ActiveState) $(agent UnitFileState)" = "inactive disabled" ]
[ -z "$(ls -A $data)" ]
swell default-config | cmp - <(tail -n +4 $config)
grep -qx 'dns = "system"' $config
for program in swell swell-sim; do
    says "$program" zcat "/usr/share/man/man1/$program.1.gz"
    quietly bash -ec "source /usr/share/bash-completion/completions/$program; complete -p $program"
done

step "join, admit, and release a service for each runner"
token=$(found_fleet)
printf '\n[[component]]\nname = "inner"\nrunner = "agent"\n' >>$config
quietly swell join "$token" --component web
[ "$(agent ActiveState) $(agent UnitFileState)" = "active enabled" ]
eventually admitted 1
write_plan 1
release web 1.0.0 8080 "user = 'www-data'"
release inner 1.0.0 8081 "user = 'www-data'"
eventually confirmed web 1.0.0
eventually confirmed inner 1.0.0
sha256sum $config $data/identity.key >kept

step "an upgrade during a rollout"
load_start 4 --pause 0.02 --timeout 20 --expect '1\.' http://127.0.0.1:{8080,8081}/
# The trial outlasts the upgrade.
write_plan 15
release web 1.1.0 8080 "user = 'www-data'"
eventually serves 127.0.0.1:8080 1.1.0
# The old version stays until the trial is over.
before=$(services)
refuses "" confirmed web 1.1.0
says "services keep running" "${install[@]}" "./2.$format"
eventually runs_installed_program
eventually confirmed web 1.1.0
eventually two_services
for process in $(services); do grep -qx "$process" <<<"$before" || fail "a service was started again"; done
load_stop

step "systemd replaces an agent that is frozen, and its services go on"
before=$(services) frozen=$(pgrep --newest --full '^[^ ]*swell agent ')
kill -STOP "$frozen"
# The watchdog waits for three minutes.
timeout 240 tail --pid "$frozen" --follow /dev/null || fail "the frozen agent is still there"
eventually runs_installed_program
says "Watchdog timeout" journalctl --unit groundswell
[ "$(services)" = "$before" ]

step "an upgrade leaves a stopped agent stopped"
systemctl stop groundswell
says "not running" "${install[@]}" "./2.$format"
[ "$(agent ActiveState) $(agent UnitFileState)" = "inactive enabled" ]
systemctl start groundswell
eventually serves 127.0.0.1:8081 1.0.0

step "removing keeps data and configuration"
says "$data stays" "${remove[@]}"
[[ $said == *"STILL RUN"*"swell leave"* && ! -e /usr/bin/swell && $(agent ActiveState) = inactive ]]
[ -z "$(find /etc/systemd -name 'groundswell*')" ]
serves 127.0.0.1:8080 1.1.0
refuses "" serves 127.0.0.1:8081 1.0.0
says "systemctl enable --now" "${install[@]}" "./2.$format"
quietly systemctl enable --now groundswell
eventually serves 127.0.0.1:8081 1.0.0
quietly sha256sum --check kept

if [ "$format" = deb ]; then
    step "purging keeps data, and says what still runs"
    remove=(apt-get purge --yes groundswell)
    cp $config purged.toml
    says "$data stays" "${remove[@]}"
    [[ $said == *"STILL RUN"*"swell leave"* && -e $data/identity.key ]]
    serves 127.0.0.1:8080 1.1.0
    says "swell leave" "${install[@]}" "./2.$format"
    cmp $config purged.toml
fi

step "after leaving, the package is all that is left"
quietly swell leave --purge --yes
refuses "" services
[[ ! -e $data && -z $(ip address show to 169.254.53.53) ]]
swell default-config | cmp - <(tail -n +4 $config)
quietly "${remove[@]}"
[[ $said != *"swell leave"* && $said != *"STILL RUN"* ]]

# Runs before each start of a unit: waits longer after each exit in a row, and cancels the start at the limit.
unit=$1 stable_s=$2 first_ms=$3 longest_ms=$4 limit=$5

seen=0 in_a_row=0
if [ -f pause.state ]; then
    read -r seen in_a_row started <pause.state
    rm -f gave-up
    restarts=$(systemctl show --property NRestarts --value "$unit")
    if [ "${restarts:-0}" -le "$seen" ]; then
        # An operator starts it, and systemd counts from 0 again.
        seen=0 in_a_row=0
    else
        IFS=. read -r now _ </proc/uptime
        # A start that timed out was no good run, however long.
        if [ $((now - started)) -ge "$stable_s" ] &&
            [ "$(systemctl show --property Result --value "$unit")" != timeout ]; then
            in_a_row=0
        fi
        seen=$restarts in_a_row=$((in_a_row + 1))
    fi
fi

if [ -n "$limit" ] && [ "$in_a_row" -gt "$limit" ]; then
    : >gave-up
    systemctl stop --no-block "$unit"
elif [ "$in_a_row" -gt 1 ]; then
    ms=$((first_ms << (in_a_row < 16 ? in_a_row - 1 : 15)))
    # systemd has already waited for the first pause.
    ms=$(((ms < longest_ms ? ms : longest_ms) - first_ms))
    sleep "$((ms / 1000)).$((ms % 1000 / 100))"
fi
IFS=. read -r now _ </proc/uptime
echo "$seen $in_a_row $now" >pause.state

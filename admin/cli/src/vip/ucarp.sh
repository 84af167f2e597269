
# ucarp has no health checks. This script runs it while the server can serve clients, with a rank that follows the server's
# health. ucarp also calls this script to add and remove a virtual IP.
# shellcheck disable=SC2086 # lists of words

case ${0##*/} in
address-up) exec ip address replace "$2/$(prefix_of "$2")" dev "$1" ;;
address-down)
    ip address delete "$2/$(prefix_of "$2")" dev "$1" 2>/dev/null
    exit 0
    ;;
esac

run=${RUNTIME_DIRECTORY:-/run/mailrook-vip}
processes=

remove_addresses() {
    for entry in $addresses; do
        ip address delete "${entry%%,*}/$(prefix_of "${entry%%,*}")" dev "$interface" 2>/dev/null
    done
}

has_an_address() {
    for entry in $addresses; do
        ip -oneline address show dev "$interface" to "${entry%%,*}" | grep -q . && return 0
    done
    return 1
}

# Each ucarp removes its address when it exits.
stop_all() {
    [ -z "$processes" ] || kill $processes 2>/dev/null
    for process in $processes; do wait "$process"; done
    processes=
}

# start_all SECONDS: a shorter advertisement interval gives the node a better rank.
start_all() {
    for entry in $addresses; do
        rest=${entry#*,}
        ucarp --interface="$interface" --srcip="$own" --addr="${entry%%,*}" --vhid="${rest%%,*}" --pass=mailrook \
            --advbase="$1" --advskew="${rest#*,}" --preempt --shutdown \
            --upscript="$run/address-up" --downscript="$run/address-down" &
        processes="$processes $!"
    done
}

one_has_ended() {
    for process in $processes; do
        kill -0 "$process" 2>/dev/null || return 0
    done
    return 1
}

mkdir -p "$run"
ln -sf "$(readlink -f "$0")" "$run/address-up"
ln -sf "$(readlink -f "$0")" "$run/address-down"
trap 'stop_all; exit 0' TERM INT
remove_addresses

# away: holds no address. last: holds one only if no node is ready, to return temporary failures. first: ready.
rank=away
seconds_ready=$return_after
while :; do
    if ! serves; then
        wanted=away seconds_ready=0
    elif ! is_ready; then
        wanted=last seconds_ready=0
    else
        seconds_ready=$((seconds_ready + 1))
        wanted=$rank
        [ "$rank" = away ] && wanted=last
        # Raising the rank restarts the election, so a node that holds an address keeps its rank.
        [ "$seconds_ready" -gt "$return_after" ] && ! has_an_address && wanted=first
    fi
    if [ "$wanted" != "$rank" ] || one_has_ended; then
        echo "rank: $wanted"
        stop_all
        case $wanted in
        first) start_all 1 ;;
        last) start_all 2 ;;
        esac
        rank=$wanted
    fi
    sleep 1 &
    wait $!
done

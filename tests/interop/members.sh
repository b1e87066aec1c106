# Starts members for client tests; sourced by bash scripts.
#
#   start_members PROGRAM DIR COUNT [flag...]
#
# starts a cluster with its data and logs below DIR, and sets $endpoints, separated by commas. With $scheme=https the
# members use TLS, as configured by the flags; $host is the host name in their URLs. With $redis=yes each member also
# serves Redis clients, at $redis_urls; with $zookeeper=yes ZooKeeper clients, at $zookeeper_addresses on
# $zookeeper_host; with $dynamodb=yes DynamoDB clients, at $dynamodb_urls. The calling script must call stop_members at
# the end, which fails the script if the members have found that their data differs.

member_pids=() member_logs=()

# A further flag for single members, by their number.
member_flags=()

# With segments of the default size, each member would zero-fill 128 MiB.
small_segments=--quorate-wal-segment-bytes=4194304

start_members() {
    local program=$1 folder=$2 count=$3 number cluster='' ports
    shift 3
    mapfile -t ports < <(free_ports $((5 * count)))
    endpoints='' redis_urls=() zookeeper_addresses=() dynamodb_urls=()
    for number in $(seq 0 $((count - 1))); do
        cluster+=${cluster:+,}m$number=${scheme:-http}://${host:-127.0.0.1}:${ports[2 * number]}
        endpoints+=${endpoints:+,}${scheme:-http}://${host:-127.0.0.1}:${ports[2 * number + 1]}
    done
    mkdir -p "$folder"
    for number in $(seq 0 $((count - 1))); do
        local client=${scheme:-http}://${host:-127.0.0.1}:${ports[2 * number + 1]}
        local peer=${scheme:-http}://${host:-127.0.0.1}:${ports[2 * number]} api_flags=()
        redis_urls+=("redis://127.0.0.1:${ports[2 * count + number]}")
        [ "${redis:-no}" = no ] || api_flags=("--quorate-redis-urls=${redis_urls[number]}")
        zookeeper_addresses+=("${zookeeper_host:-127.0.0.1}:${ports[3 * count + number]}")
        [ "${zookeeper:-no}" = no ] ||
            api_flags+=(--quorate-zookeeper-{urls,advertise-url}="zookeeper://${zookeeper_addresses[number]}")
        dynamodb_urls+=("http://127.0.0.1:${ports[4 * count + number]}")
        [ "${dynamodb:-no}" = no ] || api_flags+=("--quorate-dynamodb-urls=${dynamodb_urls[number]}")
        QUORATE_DEFAULT_FLAGS=$small_segments \
            "$program" --name="m$number" --data-dir="$folder/m$number" --initial-cluster="$cluster" \
            --listen-client-urls="$client" --advertise-client-urls="$client" \
            --listen-peer-urls="$peer" --initial-advertise-peer-urls="$peer" "${api_flags[@]}" "$@" \
            ${member_flags[number]:+"${member_flags[number]}"} >"$folder/m$number.log" 2>&1 &
        member_pids+=($!) member_logs+=("$folder/m$number.log")
    done
    for number in $(seq 0 $((count - 1))); do
        until_ready "$folder/m$number.log" "${member_pids[number - count]}" || return 1
    done
}

until_ready() {
    local log=$1 pid=$2
    for _ in $(seq 300); do
        grep -q "ready to serve client requests" "$log" && return
        kill -0 "$pid" 2>/dev/null || break
        sleep 0.1
    done
    echo "the member did not start:" >&2
    cat "$log" >&2
    return 1
}

stop_members() {
    [ ${#member_pids[@]} -gt 0 ] || return 0
    kill "${member_pids[@]}" 2>/dev/null || true
    wait "${member_pids[@]}" 2>/dev/null || true
    local logs=("${member_logs[@]}")
    member_pids=() member_logs=()
    if grep -s 'members have different data' /dev/null "${logs[@]}" >&2; then exit 1; fi
}

# Prints $1 free ports, one per line, outside the range of ephemeral ports.
free_ports() {
    local port found=0
    for port in $(shuf -i 20000-29999 -n 200); do
        (exec 3<>"/dev/tcp/127.0.0.1/$port") 2>/dev/null && continue
        echo "$port"
        found=$((found + 1))
        [ "$found" -lt "$1" ] || break
    done
}

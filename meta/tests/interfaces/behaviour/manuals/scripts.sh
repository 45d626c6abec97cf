#!/usr/bin/env bash
# The scripts in the manuals of all releases that read from the programs. Never change or remove
# one. Each is followed by a filter that keeps what is the same in every run.

codis-admin() { "$ADMIN" --timeout 1 "$@"; }
curl() { command curl --noproxy '*' --max-time 2 "$@"; }
named() { sed "s/^/$1: /"; }

topom=$(curl -s "http://$DASHBOARD/topom")

# Since 0.1: moving from Codis.
jq -r '.stats.group.models[] | .id as $gid | "group create --gid \($gid)",
    (.servers[] | "group add --gid \($gid) --addr \(.server)")' <<<"$topom" | named groups
jq -r '[.stats.slots[] | select(.group_id > 0)] | sort_by(.id)
    | reduce .[] as $slot ([];
        if .[-1].gid == $slot.group_id and .[-1].end == $slot.id - 1 then .[-1].end = $slot.id
        else . + [{beg: $slot.id, end: $slot.id, gid: $slot.group_id}] end)
    | .[] | "slots assign --beg \(.beg) --end \(.end) --gid \(.gid)"' <<<"$topom" | named slots
curl -s "http://$PROXY/proxy" | jq .slots |
    jq -r 'group_by(.backend_addr)[] | "\(.[0].backend_addr) has \(length)"' | named slots.json

# Since 0.2: moving from Codis, and imports.
jq -r '.stats.group.models[] | .id as $gid | "group create --gid \($gid)",
    (.servers[] | "--gid \($gid) --addr \(.server)" as $server
      | "group add \($server)"
          + if .datacenter > "" then " --datacenter \(.datacenter)" else "" end,
        (select(.replica_group) | "group replica-reads \($server) --enabled true"))' <<<"$topom" |
    named servers
jq -r '.stats.group.models[].servers[0].server | "--from redis://\(.)"' <<<"$topom" | named import

# Since 0.3: problem codes.
codis-admin --json status | jq '.problems[] | select(.severity == "SEVERITY_OUTAGE")' |
    jq -r '"\(.code) gid=\(.subject.gid) server=\(.subject.server)"' | named outages

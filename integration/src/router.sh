# Builds the network of rented machines; see router.rs. Arguments: ROUTER FUNCTION ARGUMENTS...
# Every command names a namespace of the lab, so the host's own network stays as it is.
router=$1
shift

set_option() { ip netns exec "$1" sh -c "echo $3 >/proc/sys/net/$2"; }

create() {
    [ ! -e "/run/netns/$1" ] || ip netns delete "$1"
    ip netns add "$1"
    set_option "$1" ipv6/conf/default/accept_dad 0
    ip -n "$1" link set lo up
}

# NAMESPACE INTERFACE NAMESPACE INTERFACE
cable() {
    ip -n "$1" link add "$2" up type veth peer name "$4" netns "$3"
    ip -n "$3" link set "$4" up
}

# PORT NAMESPACE ADDRESS. The router's routes follow from its addresses, so they return after a cut.
ipv4() {
    ip -n "$router" address add 203.0.113.1 peer "$3" dev "$1"
    ip -n "$2" address add "$3/32" dev host0
    ip -n "$2" route add 203.0.113.1 dev host0
    ip -n "$2" route add default via 203.0.113.1
}

ipv6() {
    ip -n "$router" address add "${3%2}1/64" dev "$1" nodad
    ip -n "$2" address add "$3/64" dev host0 nodad
    ip -n "$2" route add default via "${3%2}1"
}

router() {
    set_option "$router" ipv4/ip_forward 1
    set_option "$router" ipv6/conf/all/forwarding 1
    set_option "$router" ipv6/conf/all/keep_addr_on_down 1
    set_option "$router" ipv6/conf/default/accept_dad 0
    ip netns exec "$router" nft 'table inet router { chain forward {
        type filter hook forward priority 0; iifname != "bridge" oifname "bridge" drop; }; }'
    create "$router.outside"
    cable "$router" outside "$router.outside" host0
    ipv4 outside "$router.outside" 198.51.100.2
    ipv6 outside "$router.outside" 2001:db8:ffff::2
}

# INCOMING OUTGOING: the rules of a gateway between the machine and the router
translate() {
    create "$own.nat"
    set_option "$own.nat" ipv4/ip_forward 1
    cable "$router" "$port" "$own.nat" host0
    ipv4 "$port" "$own.nat" "$public"
    cable "$own.nat" inside "$own" host0
    ip -n "$own.nat" address add "$inside.1/24" dev inside
    ip -n "$own" address add "$inside.2/24" dev host0
    ip -n "$own" route add default via "$inside.1"
    ip netns exec "$own.nat" nft "table ip nat {
        chain incoming { type nat hook prerouting priority -100; ip daddr $public $1; }
        chain outgoing { type nat hook postrouting priority 100; ip saddr $inside.2 $2; }; }"
}

# UPLINK NUMBER PUBLIC PRIVATE
machine() {
    port=m$2 own=$router.m$2 inside=192.168.$2 public=$3
    create "$own"
    case $1 in
    OneToOne) translate "dnat to $inside.2" "snat to $public" ;;
    Nat) translate drop "masquerade fully-random" ;;
    Ipv6) cable "$router" "$port" "$own" host0; ipv6 "$port" "$own" "$public" ;;
    *) cable "$router" "$port" "$own" host0; ipv4 "$port" "$own" "$public" ;;
    esac
    if [ "$1" = Private ]; then
        cable "$router" "$port-private" "$own" host1
        ip -n "$router" link set "$port-private" master bridge
        ip -n "$own" link set host1 address "02:99:00:02:00:$(printf %02x "$2")"
        ip -n "$own" address add "$4/16" dev host1
    fi
}

"$@"

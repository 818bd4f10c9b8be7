# Gives the link $1 of systemd-resolved the server $2, unless that would take the machine's name
# servers away: before systemd 257, the fallback servers are used only while no link has a server.

servers() {
    busctl get-property org.freedesktop.resolve1 /org/freedesktop/resolve1 \
        org.freedesktop.resolve1.Manager "$1"
}

needs_fallback() {
    [ "$(systemctl --version | sed -n 's/^systemd \([0-9]*\).*/\1/p')" -lt 257 ] || return
    [ "$(servers FallbackDNS)" != 'a(iiay) 0' ] || return
    case $(servers DNS) in
    'a(iiay) 0' | 'a(iiay) 1 '*' 4 127 0 0 153') ;;
    *) false ;;
    esac
}

if needs_fallback; then
    echo '<4>systemd-resolved gets no route to the names, because it would stop using its fallback' \
        'servers; set DNS= in resolved.conf'
    exec resolvectl dns "$1" ''
fi
exec resolvectl dns "$1" "$2"

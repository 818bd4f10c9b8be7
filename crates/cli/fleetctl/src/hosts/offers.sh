# Prints what the distribution offers of Caddy and of restic, a line each: the name, and then "offered"
# with a version, "absent", or "unknown". It changes only the lists of the package manager.
if command -v apt-get >/dev/null; then
    # another apt may have the lock
    log=$(LC_ALL=C apt-get update 2>&1) && ! echo "$log" | grep -q '^\(Err\|W:\)' && is_current=true || is_current=false
    candidate() { LC_ALL=C apt-cache policy "$1" | sed -n 's/^ *Candidate: \([0-9]*:\)\?\([0-9].*\)/\2/p'; }
else
    dnf --quiet --assumeyes makecache >/dev/null 2>&1 && is_current=true || is_current=false
    candidate() { dnf --quiet repoquery --latest-limit=1 --queryformat='%{version}' "$1" 2>/dev/null; }
fi
for name in caddy restic; do
    version=$(candidate "$name" | head -n 1)
    printf '%s ' "$name"
    if [ -n "$version" ]; then echo "offered $version"; elif $is_current; then echo absent; else echo unknown; fi
done

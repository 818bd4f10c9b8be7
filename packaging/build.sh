#!/bin/sh
# Builds packages from the programs. setup-machine.sh has the list of their files.
#
#   build.sh --programs DIR --output DIR [OPTION]... [FORMAT]...
#
#   --programs DIR     directory with fleetd and fleetctl
#   --output DIR       directory for the packages
#   --docs DIR         further files for /usr/share: the site, manual pages and notices
#   --version VERSION  version of the packages, that of fleetctl by default
#   --emulator COMMAND runs programs for another processor: fleetctl writes its own manual pages
#   --uncompressed     neither compression nor symbols, which saves tests most of the time
#   FORMAT             deb, rpm, tar, sysext, or client for fleetctl alone; all by default
set -eu
umask 022

here=$(dirname "$(readlink -f "$0")")
programs='' output='' docs='' version='' deb_compression=xz rpm_compression=w9.gzdio
gzip='gzip -n' squashfs='' symbols=yes emulator=''
# the oldest version that can read what this one writes
oldest_version=1.0.0
maintainer='Flotilla maintainers <maintainers@flotilla.example>'

fail() { echo "build.sh: $*" >&2; exit 1; }

while [ $# -gt 0 ]; do
    case $1 in
    --uncompressed) deb_compression=none rpm_compression=w.ufdio gzip='gzip -1n' squashfs=-noD symbols=''; shift; continue ;;
    --programs | --output | --docs | --version | --emulator) [ $# -ge 2 ] || fail "$1 needs a value" ;;
    -*) fail "unknown option $1" ;;
    *) break ;;
    esac
    case $1 in
    --programs) programs=$2 ;;
    --output) output=$2 ;;
    --docs) docs=$2 ;;
    --version) version=$2 ;;
    --emulator) emulator=$2 ;;
    esac
    shift 2
done
[ -n "$programs" ] || fail 'missing option: --programs DIR, the directory with fleetd and fleetctl'
[ -n "$output" ] || fail 'missing option: --output DIR'
[ $# -gt 0 ] || set -- deb rpm tar sysext client

processor_of() { LC_ALL=C readelf --file-header "$programs/$1" | sed -n 's/^ *Machine: *//p'; }
case $(processor_of fleetd),$(processor_of fleetctl) in
*X86-64,*X86-64) machine=x86_64 debian=amd64 systemd=x86-64 ;;
AArch64,AArch64) machine=aarch64 debian=arm64 systemd=arm64 ;;
*) fail "$programs must have fleetd and fleetctl, both for x86_64 or both for arm64" ;;
esac
strip=$(command -v "$machine-linux-gnu-strip") || strip=strip
own_version=$($emulator "$programs/fleetctl" --version) ||
    fail "fleetctl for $debian does not run on this machine; name an emulator with --emulator"
[ -n "$version" ] || version=${own_version##* }
# Cargo's 1.2.0-rc1 is 1.2.0~rc1 for dpkg and rpm, which then sort it before 1.2.0. The names of the
# files keep the hyphen: GitHub would replace a tilde, and they would no longer match their checksums.
file_version=$version
version=$(echo "$version" | tr - '~')

# equal sources give equal packages
: "${SOURCE_DATE_EPOCH:=$(git -C "$here" log -1 --format=%ct 2>/dev/null || date +%s)}"
export SOURCE_DATE_EPOCH

mkdir -p "$output"
output=$(readlink -f "$output")
# rpmbuild and fill() need an absolute path without spaces or characters such as % and &
case ${TMPDIR:-} in [!/]* | *[!A-Za-z0-9/._-]*) TMPDIR=/tmp ;; esac
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
files=$work/files
doc=$files/usr/share/doc/flotilla
mkdir "$files"
chmod 755 "$work"
sh "$here/../integration/setup-machine.sh" --only-files --root "$files" --prefix /usr \
    --programs "$programs" --unitfiles "$here/../unitfiles" --emulator "$emulator"
# The symbols stay, so that a backtrace names its functions.
for program in "$files"/usr/bin/*; do
    "$strip" ${symbols:+--strip-debug} "$program"
    [ -z "$symbols" ] || readelf --sections "$program" | grep -q '\.symtab' ||
        fail "${program##*/} has no symbols, which backtraces need; give programs that are not stripped"
done
[ -z "$docs" ] || cp -R "$docs/." "$files/usr/share"
gzip -9n "$files"/usr/share/man/man?/*
cp "$here/deb/copyright" "$doc/copyright"
cp "$here/../LICENSE" "$doc/"

# The manual. In a package, the files of unitfiles are beside it, and links into the source become text.
cp -R "$here/../README.md" "$here/../CHANGELOG.md" "$here/../SECURITY.md" "$here/../docs" "$doc/"
find "$doc" -name '*.md' -exec sed -E -i -e 's#unitfiles/##g' \
    -e 's#\[([^]]*)\]\((\.\./)*(crates/|CONTRIBUTING|Vagrantfile)[^)]*\)#\1#g' {} +
# the copies have the modes of the clone, which depend on its owner's umask
chmod -R u+w,go=rX "$files"

# Replaces @variable@ in a file of this directory.
fill() {
    sed "s|@version@|$version|; s|@architecture@|$debian|; s|@maintainer@|$maintainer|
        s|@size@|${size:-}|; s|@glibc@|${glibc:-}|; s|@libgcc@|${libgcc:-}|; s|@files@|$files|; s|@list@|$work/list|
        s|@date@|$(LC_ALL=C date --utc --date="@$SOURCE_DATE_EPOCH" '+%a %b %d %Y')|
        /^@functions@$/{
            r $work/functions
            d
        }" "$here/$1"
}

{
    printf 'version=%s\noldest_version=%s\n' "$version" "$oldest_version"
    sed 1,3d "$here/functions.sh"
} >"$work/functions"

# Not for the tar archive, which would replace an existing file. The text stays the same in all versions:
# dpkg asks what to do if both the package and the user have changed a file.
add_configuration() {
    install -D -m 600 "$here/fleet.conf" "$1/etc/fleet/fleet.conf"
}

# Makes a .deb of the files in $root: NAME CONTROL-FILE
pack_deb() {
    # where Debian's zsh looks
    mv "$root/usr/share/zsh/site-functions" "$root/usr/share/zsh/vendor-completions"
    date=$(date --utc --rfc-email --date="@$SOURCE_DATE_EPOCH")
    printf 'flotilla (%s) unstable; urgency=medium\n\n  * See CHANGELOG.md.\n\n -- %s  %s\n' \
        "$version" "$maintainer" "$date" | gzip -9n >"$root/usr/share/doc/flotilla/changelog.gz"
    # the copyright file names Debian's own copy
    rm "$root/usr/share/doc/flotilla/LICENSE"
    # the result of du would depend on the file system
    size=$(find "$root" -type f -printf '%s\n' | awk '{ sum += int(($1 + 1023) / 1024) } END { print sum }')
    glibc=$(readelf --version-info "$root"/usr/bin/* | grep -o 'GLIBC_[0-9.]*' | sort -Vu | tail -n 1 | cut -d _ -f 2)
    # the linker of "cargo xtask package" includes this library
    if readelf --dynamic "$root"/usr/bin/* | grep -q libgcc_s; then libgcc=', libgcc-s1'; else libgcc=''; fi
    mkdir -p "$root/DEBIAN"
    fill "$2" | grep -v '^#' >"$root/DEBIAN/control"
    (cd "$root" && find usr -type f -exec md5sum {} + | LC_ALL=C sort -k 2 >DEBIAN/md5sums)
    dpkg-deb -Z"$deb_compression" --root-owner-group --build "$root" "$output/${1}_${file_version}_$debian.deb" >/dev/null
}

# Makes an archive to unpack at /: NAME DIRECTORY
pack_tar() {
    tar --create --use-compress-program="$gzip" --file "$output/$1-$file_version-$machine.tar.gz" --directory "$2" \
        --sort=name --owner=0 --group=0 --numeric-owner --mtime="@$SOURCE_DATE_EPOCH" usr
}

build_deb() {
    root=$work/deb
    cp -a "$files" "$root"
    add_configuration "$root"
    mkdir "$root/DEBIAN"
    echo /etc/fleet/fleet.conf >"$root/DEBIAN/conffiles"
    for script in preinst postinst prerm postrm; do
        { printf '#!/bin/sh\nset -e\n'; cat "$work/functions" "$here/deb/$script"; } >"$root/DEBIAN/$script"
        chmod 755 "$root/DEBIAN/$script"
    done
    pack_deb flotilla deb/control
}

build_client() {
    root=$work/client
    cp -a "$files" "$root"
    rm -r "$root/usr/bin/fleetd" "${root:?}/usr/lib"
    pack_tar fleetctl "$root"
    pack_deb fleetctl deb/client-control
}

build_rpm() {
    add_configuration "$files"
    {
        printf '%%defattr(-,root,root)\n%%dir /etc/fleet\n%%config(noreplace) /etc/fleet/fleet.conf\n'
        # rpm removes only the directories that it owns, and installs a %license even without the documents
        find "$files" -type d -path "$doc*" -printf '%%dir /%P\n'
        find "$files/usr" -type f -printf '/usr/%P\n' |
            sed -E 's#.*/flotilla/(LICENSE|THIRD-PARTY-NOTICES.*)$#%license &#; s#^/usr/share/doc#%doc &#'
    } >"$work/list"
    fill flotilla.spec >"$work/flotilla.spec"
    rpmbuild -bb --quiet --define "_topdir $work/rpm" --define "_rpmdir $output" \
        --define "_build_name_fmt flotilla-$file_version.$machine.rpm" \
        --define 'use_source_date_epoch_as_buildtime 1' --define '_buildhost flotilla' \
        --define "_binary_payload $rpm_compression" --define 'clamp_mtime_to_source_date_epoch 1' --target "$machine" "$work/flotilla.spec"
    rm -r "${files:?}/etc"
}

build_tar() {
    pack_tar flotilla "$files"
}

build_sysext() {
    root=$work/sysext
    release=usr/lib/extension-release.d/extension-release.flotilla
    cp -a "$files" "$root"
    mkdir "$root/usr/lib/extension-release.d"
    install -D -m 644 "$here/fleet-at-boot.service" "$root/usr/lib/systemd/system/fleet-at-boot.service"
    mkdir "$root/usr/lib/systemd/system/multi-user.target.d"
    printf '[Unit]\nUpholds=fleet-at-boot.service\n' >"$root/usr/lib/systemd/system/multi-user.target.d/fleet.conf"
    printf 'ID=_any\nARCHITECTURE=%s\nEXTENSION_RELOAD_MANAGER=1\n' "$systemd" >"$root/$release"
    mksquashfs "$root" "$output/flotilla-$file_version-$machine.raw" -all-root -noappend -quiet -no-progress $squashfs
}

for format in "$@"; do
    case $format in
    deb | rpm | tar | sysext | client) "build_$format" ;;
    *) fail "unknown format $format: deb, rpm, tar, sysext or client" ;;
    esac
done

# Installs the program $name from the file "package", whose name has ended with $extension.
case $extension in
.tar.gz) tar -xzf package "$name" ;;
.bz2) bzip2 -dc package >"$name" ;;
*) mv package "$name" ;;
esac
bin=$(local_programs)
stage "$name" "$bin"
"$bin/.$name.new" version >/dev/null || { rm "$bin/.$name.new"; echo 'it does not run on this machine' >&2; exit 1; }
mv -f "$bin/.$name.new" "$bin/$name"

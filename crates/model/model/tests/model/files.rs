//! `Files=` and the manifest.

use model::content::Digest;
use model::files::{
    Entry, Manifest, files_version, named_paths, only_files_differ, with_files_version,
};
use model::requirements::validate;
use proptest::prelude::*;
use unitfile::{UnitFile, UnitName};

fn unit_file(section: &str) -> UnitFile {
    UnitFile::parse(format!("[X-Fleet]\n{section}\n").as_bytes()).unwrap()
}

/// Spaces stand for tabs, semicolons for line breaks, and `#` for the digest and size of a file.
fn manifest(lines: &str) -> Result<Manifest, String> {
    let content = format!("{} 3", Digest::of(b"abc"));
    let lines = lines.replace("; ", "\n").replace('#', &content);
    let text = format!("fleet files 1\n{}\n", lines.replace(' ', "\t"));
    Manifest::parse(text.as_bytes()).map_err(|error| error.to_string())
}

#[test]
fn lines_of_the_option_add_up_and_an_empty_one_resets_them() {
    let file = unit_file("Files=old\nFiles=\nFiles=./bin/web static/\nFiles=\"a b\" 'c\"'");
    assert_eq!(named_paths(&file), ["bin/web", "static", "a b", "c\""]);
}

#[test]
fn other_files_are_another_version() {
    let plain = unit_file("Files=a");
    let first = with_files_version(&plain, Digest::of(b"1"));
    let second = with_files_version(&first, Digest::of(b"2"));
    assert_eq!(files_version(&second), Some(Digest::of(b"2")));
    assert!(only_files_differ(&first, &second) && !only_files_differ(&first, &first));
    let other = with_files_version(&unit_file("Files=a\nGlobal=yes"), Digest::of(b"2"));
    assert!(!only_files_differ(&first, &other));
}

#[test]
fn option_is_validated() {
    let error = |name: &str, file: &UnitFile| {
        let result = validate(&UnitName::parse(name).unwrap(), file);
        result.err().map(|it| it.to_string()).unwrap_or_default()
    };
    let pinned = |section| with_files_version(&unit_file(section), Digest::of(b""));
    for (name, file, expected) in [
        ("a.service", unit_file("Files=a"), "needs the files"),
        ("a.service", pinned("Global=yes"), "Files= beside it"),
        ("a.timer", pinned("Files=a"), "only be used in a service"),
        (".a.service", pinned("Files=a"), "begins with a dot"),
        ("a@.service", pinned("Files=../a"), "leaves the directory"),
        ("a.service", pinned("Files=/etc"), "leaves the directory"),
        ("a.service", pinned("Files=."), "names of files"),
    ] {
        assert!(error(name, &file).contains(expected), "{name}: {file}");
    }
    assert_eq!(error("a@.service", &pinned("Files=a b/")), "");
}

#[test]
fn manifest_refuses_what_could_leave_its_directory() {
    for (lines, expected) in [
        ("f ../a #", "the path leaves"),
        ("f /a #", "the path leaves"),
        ("d a; f a//b #", "names of files"),
        ("l a /etc", "the link leaves"),
        ("d a; l a/b ../..", "the link leaves"),
        ("d a; l a/up ..; l b a/up/..", "only at its start"),
        ("l a .; f a/b #", "not in a directory"),
        ("f a/b #", "not in a directory"),
        ("l a .; d a", "line 3"),
        ("f b #; f a #", "line 3"),
        ("c null 1 3", "line 2"),
        ("x a # 4755", "line 2"),
        ("f a\u{1b} #", "control character"),
        ("f a #0000000000000", "at most 17179869184"),
    ] {
        let error = manifest(lines).unwrap_err();
        assert!(error.contains(expected), "{lines}: {error}");
    }
}

#[test]
fn paths_are_resolved_and_compared() {
    let old = manifest("d bin; l bin/loop loop; f bin/web #; l sbin bin; f z #").unwrap();
    let resolve = |path| old.resolve(path).map(|(path, _)| path);
    assert_eq!(resolve("sbin/../sbin/web").as_deref(), Some("bin/web"));
    assert_eq!(old.resolve("").unwrap().1, &Entry::Directory);
    assert_eq!([resolve("bin/loop"), resolve("..")], [None, None]);
    let new = manifest("f a #; d bin; x bin/web #; l sbin .; f z #").unwrap();
    let lines = Vec::from_iter(old.differences(&new).iter().map(ToString::to_string));
    assert_eq!(
        lines.join(", "),
        "a added, bin/loop removed, bin/web made executable, sbin changed"
    );
}

proptest! {
    #[test]
    fn accepted_manifests_are_printed_as_they_are_read(
        lines in prop::collection::vec("(d [ab/.]{1,3}|[fx] [ab/.]{1,3} #|l [ab/]{1,3} [ab/.]{0,5})", 1..4),
    ) {
        if let Ok(manifest) = manifest(&lines.join("; ")) {
            prop_assert_eq!(Manifest::parse(&manifest.to_bytes()), Ok(manifest));
        }
    }
}

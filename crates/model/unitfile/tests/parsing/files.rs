//! Parses `tests/files/*.service` and compares the result with the `.txt` file of the same name.
//! `UPDATE=1 cargo test -p unitfile` rewrites the `.txt` files.
// Only the crate itself has no I/O.
#![allow(clippy::disallowed_methods)]

use std::fs;
use std::path::{Path, PathBuf};

use unitfile::UnitFile;

#[test]
fn files_parse_as_expected() {
    for path in unit_files(&crate_directory().join("tests/files")) {
        let actual = describe(&fs::read(&path).unwrap());
        testkit::scenario::check(&path.with_extension("txt"), &actual);
    }
}

/// Earlier versions have stored these files, also such that systemd reads differently.
#[test]
fn stored_files_keep_their_text_and_hash() {
    let stored = fs::read_to_string(crate_directory().join("tests/stored.txt")).unwrap();
    let mut count = 0;
    for file in stored.split("==== ").skip(1) {
        let (hash, text) = file.split_once('\n').unwrap();
        let parsed = UnitFile::from_canonical(text).unwrap();
        assert_eq!(parsed.to_string(), text);
        assert_eq!(parsed.hash().to_string(), hash);
        let received = UnitFile::from_options(parsed.options().to_vec()).unwrap();
        assert_eq!(received, parsed);
        // the same file, submitted again
        if let Ok(submitted) = UnitFile::parse(text.as_bytes()) {
            // systemd has ignored an option behind a no-break space, which is removed now
            let gains_option = text.contains("\n\u{a0}")
                && submitted.read_options().len() > parsed.read_options().len();
            assert!(submitted.means_the_same(&parsed) || gains_option, "{text}");
        }
        count += 1;
    }
    assert!(count > 100);
}

#[test]
fn shipped_unit_files_parse() {
    let folder = crate_directory().join("../../../unitfiles");
    for path in unit_files(&folder).chain(unit_files(&folder.join("examples"))) {
        let parsed = UnitFile::parse(&fs::read(&path).unwrap());
        let file = parsed.unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        UnitFile::from_options(file.options().to_vec()).unwrap();
    }
}

/// Debian 11 has systemd 247, and Ubuntu 22.04 has 249.
#[test]
fn examples_use_credentials_as_systemd_247_provides_them() {
    let examples = crate_directory().join("../../../unitfiles/examples");
    let entries = fs::read_dir(&examples)
        .unwrap()
        .map(|it| it.unwrap().path());
    let folders = entries
        .filter(|path| path.is_dir())
        .chain([examples.clone()]);
    let mut readers = 0;
    for path in folders.flat_map(|folder| Vec::from_iter(unit_files(&folder))) {
        let file = UnitFile::parse(&fs::read(&path).unwrap()).unwrap();
        for option in file.options() {
            let is_reader = option.value.contains("CREDENTIALS_DIRECTORY");
            // the agent replaces the specifier in this option
            let needs_specifier = option.value.contains("%d") && option.name != "EnvironmentFile";
            let is_supported = !needs_specifier && (!is_reader || option.name == "ExecStart");
            assert!(is_supported, "{}: {}", path.display(), option.name);
            readers += usize::from(is_reader);
        }
    }
    assert!(readers > 0, "no example reads a credential");
}

/// The hash and the options of a unit file, one per line, and the error if it cannot be submitted.
fn describe(bytes: &[u8]) -> String {
    let file = match UnitFile::parse(bytes) {
        Ok(file) => file,
        Err(error) => return format!("{error}\n"),
    };
    let mut text = format!("{}\n", file.hash());
    for option in file.options() {
        let (section, name, value) = (&option.section, &option.name, &option.value);
        text += &format!("{section:?} {name:?} {value:?}\n");
    }
    if let Err(error) = UnitFile::from_options(file.options().to_vec()) {
        text += &format!("cannot be submitted: printed, {error}\n");
    }
    text
}

fn unit_files(folder: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let suffixes = ["service", "socket", "timer", "path", "mount", "target"];
    let mut paths: Vec<PathBuf> = fs::read_dir(folder)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .filter(|path| {
            path.extension()
                .is_some_and(|extension| suffixes.iter().any(|suffix| extension == *suffix))
        })
        .collect();
    paths.sort();
    paths.into_iter()
}

fn crate_directory() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

//! The documentation refers only to pages, sections, files and tests that exist, and its commands need
//! what it says. No manifest hides a test.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The files below `folder` with this extension, without build output and hidden folders.
fn files(folder: &Path, extension: &str) -> io::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let (path, name) = (entry.path(), entry.file_name());
        if entry.file_type()?.is_dir() {
            if name != "target" && !name.to_string_lossy().starts_with('.') {
                found.extend(files(&path, extension)?);
            }
        } else if path.extension().is_some_and(|found| found == extension) {
            found.push(path);
        }
    }
    Ok(found)
}

fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..")
}

/// The anchor that GitHub gives to a line that is a heading.
fn anchor(line: &str) -> Option<String> {
    let title = line.strip_prefix('#')?.trim_start_matches('#').trim();
    let mut anchor = title.to_lowercase().replace(' ', "-");
    anchor.retain(|it| it.is_alphanumeric() || matches!(it, '-' | '_'));
    Some(anchor)
}

/// `test = false` saves the build of an empty test program, and would hide a test that is added later.
#[test]
fn a_library_without_a_test_program_has_no_tests() -> io::Result<()> {
    for manifest in files(&repository().join("crates"), "toml")? {
        let text = fs::read_to_string(&manifest)?;
        let library = text.split("\n[").find(|table| table.starts_with("lib]"));
        if !library.is_some_and(|table| table.contains("\ntest = false")) {
            continue;
        }
        for file in files(&manifest.with_file_name("src"), "rs")? {
            let code = fs::read_to_string(&file)?;
            assert!(
                !code.contains("#[test]") && !code.contains("#[tokio::test"),
                "the tests in {file:?} never run; remove `test = false` from {manifest:?}"
            );
        }
    }
    Ok(())
}

#[test]
fn links_lead_to_existing_pages_and_sections() -> io::Result<()> {
    for page in files(&repository(), "md")? {
        let text = fs::read_to_string(&page)?;
        let links = text
            .split("](")
            .skip(1)
            .filter_map(|rest| rest.split_once(')'));
        for (link, _) in links.filter(|(link, _)| !link.contains("://")) {
            let (file, section) = link.split_once('#').unwrap_or((link, ""));
            let target = match file {
                "" => page.clone(),
                file => page.with_file_name(file),
            };
            let has_section =
                |text: String| text.lines().filter_map(anchor).any(|it| it == section);
            let exists = match section {
                "" => target.exists(),
                _ => fs::read_to_string(target).is_ok_and(has_section),
            };
            assert!(exists, "{}: broken link {link}", page.display());
        }
    }
    Ok(())
}

/// mdBook leaves out a page that its table of contents lacks, and links to it then lead nowhere.
#[test]
fn the_site_has_every_page() -> io::Result<()> {
    let docs = repository().join("docs");
    let contents = fs::read_to_string(docs.join("SUMMARY.md"))?;
    for page in files(&docs, "md")? {
        let link = format!("({})", page.strip_prefix(&docs).unwrap_or(&page).display());
        let is_listed = link == "(SUMMARY.md)" || contents.contains(&link);
        assert!(is_listed, "SUMMARY.md lacks {link}");
    }
    Ok(())
}

#[test]
fn named_tests_and_files_exist() -> io::Result<()> {
    let sources = files(&repository(), "rs")?;
    let code = sources
        .iter()
        .map(fs::read_to_string)
        .collect::<io::Result<String>>()?;
    let scenarios = files(&repository(), "txt")?;
    for page in [
        "crates/README.md",
        "docs/internals/extending.md",
        "docs/internals/failure-model.md",
        "docs/internals/invariants.md",
        "docs/internals/records.md",
        "docs/internals/tests.md",
        "docs/internals/vocabulary.md",
        "docs/internals/where-to-look.md",
    ] {
        let text = fs::read_to_string(repository().join(page))?;
        for name in text
            .split('`')
            .skip(1)
            .step_by(2)
            .filter(|name| !name.contains('*'))
        {
            let is_file = name.ends_with(".rs") || name.ends_with(".txt");
            let is_test = name.matches('_').count() > 2 && !name.contains(['/', ' ', '=']);
            let exists = if is_file {
                sources
                    .iter()
                    .chain(&scenarios)
                    .any(|path| path.ends_with(name))
            } else {
                !is_test || code.contains(&format!("{name}("))
            };
            assert!(exists, "{page}: {name} does not exist");
        }
    }
    Ok(())
}

/// People install it with `cargo install` alone.
#[test]
fn fleetctl_builds_without_protoc() -> io::Result<()> {
    let tree = Command::new(env!("CARGO"))
        .args([
            "tree",
            "--locked",
            "--package",
            "fleetctl",
            "--prefix",
            "none",
        ])
        .args(["--edges", "normal,build"])
        .current_dir(repository())
        // it adds the features, and with them the crates, of the whole workspace
        .env_remove("CARGO_RESOLVER_FEATURE_UNIFICATION")
        .output()?;
    let crates = String::from_utf8_lossy(&tree.stdout);
    assert!(crates.contains("rustls v"), "{tree:?}");
    assert!(!crates.contains("prost"), "{crates}");
    Ok(())
}

/// Otherwise the tests compile again what the demo has built. See the crate `test-features`.
#[test]
fn the_tests_add_no_feature() -> io::Result<()> {
    let features = |edges| -> io::Result<BTreeSet<String>> {
        let tree = Command::new(env!("CARGO"))
            .args(["tree", "--locked", "--workspace", "--prefix=none"])
            .args(["--format={p}|{f}", "--edges", edges])
            .current_dir(repository())
            .output()?;
        assert!(tree.status.success(), "{tree:?}");
        let lines = String::from_utf8_lossy(&tree.stdout).replace(" (*)", "");
        Ok(lines.lines().map(str::to_owned).collect())
    };
    let (programs, tests) = (features("normal,build")?, features("normal,build,dev")?);
    let is_shared = |line: &&String| {
        let package = line.split('|').next();
        programs.iter().any(|it| it.split('|').next() == package)
    };
    let changed = Vec::from_iter(tests.difference(&programs).filter(is_shared));
    assert!(changed.is_empty(), "tests add features to {changed:?}");
    Ok(())
}

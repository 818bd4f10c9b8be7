//! The licenses of the libraries in fleetd and fleetctl: their check, and the notices for the packages.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use serde::Deserialize;
use spdx::{Expression, ParseMode};

use crate::build::workspace;

/// The licenses that ask no more of a package than their notice.
const ALLOWED: [&str; 8] = [
    "Apache-2.0",
    "BSD-2-Clause",
    "BSD-3-Clause",
    "CDLA-Permissive-2.0",
    "ISC",
    "MIT",
    "Unicode-3.0",
    "Zlib",
];

/// The systems for which there are packages.
const TARGETS: [&str; 3] = [
    "x86_64-unknown-linux-gnu",
    "aarch64-unknown-linux-gnu",
    "aarch64-apple-darwin",
];

/// How the names of files with notices begin.
const NOTICE_NAMES: [&str; 4] = ["COPYING", "COPYRIGHT", "LICEN", "NOTICE"];

/// The output of `cargo metadata`.
#[derive(Deserialize)]
struct Metadata {
    packages: Vec<Library>,
}

#[derive(Deserialize)]
struct Library {
    name: String,
    version: String,
    authors: Vec<String>,
    repository: Option<String>,
    license: Option<String>,
    /// None for the crates of the workspace.
    source: Option<String>,
    manifest_path: PathBuf,
}

impl Library {
    /// As `cargo tree` prints it.
    fn title(&self) -> String {
        format!("{} v{}", self.name, self.version)
    }

    fn license(&self) -> &str {
        self.license.as_deref().unwrap_or("no license")
    }
}

/// Checks the licenses.
///
/// # Errors
/// A library offers none of the allowed licenses.
pub(crate) fn check() -> Result<()> {
    allowed_libraries().map(drop)
}

/// Returns a list of the libraries, followed by their notices. Equal texts stand once.
///
/// # Errors
/// As [`check`].
pub(crate) fn notices() -> Result<String> {
    let mut lines = vec![
        "fleetd and fleetctl contain Rust's standard library (MIT OR Apache-2.0), and these:\n"
            .to_owned(),
    ];
    let mut users: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for library in allowed_libraries()? {
        lines.push(format!("{} ({})", library.title(), library.license()));
        let mut texts = read_notices(&library.manifest_path.with_file_name(""))?;
        if texts.is_empty() {
            lines.extend(
                library
                    .authors
                    .iter()
                    .map(|author| format!("    by {author}")),
            );
            if let Some(repository) = &library.repository {
                lines.push(format!("    from {repository}"));
            }
            texts = standard_texts(library.license());
        }
        for text in texts {
            users.entry(text).or_default().insert(library.title());
        }
    }
    for (text, titles) in users {
        lines.push(format!(
            "\n==== {}\n\n{text}",
            Vec::from_iter(titles).join(", ")
        ));
    }
    Ok(lines.join("\n") + "\n")
}

/// Returns the SPDX texts of the allowed licenses in an expression, for a library that is published
/// without license files.
fn standard_texts(license: &str) -> Vec<String> {
    let Ok(expression) = Expression::parse_mode(license, ParseMode::LAX) else {
        return Vec::new();
    };
    expression
        .requirements()
        .filter_map(|term| term.req.license.id())
        .filter(|id| ALLOWED.contains(&id.name))
        .map(|id| id.text().trim())
        .map(|text| text.replace("<year> <copyright holders>", "the library's authors"))
        .collect()
}

/// Reads the license files of a library, including those in subdirectories, where a library such as
/// ring keeps code of others.
fn read_notices(directory: &Path) -> Result<Vec<String>> {
    let mut texts = Vec::new();
    for entry in
        fs::read_dir(directory).with_context(|| format!("reading {}", directory.display()))?
    {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().to_uppercase();
        if entry.file_type()?.is_dir() {
            texts.extend(read_notices(&entry.path())?);
        } else if NOTICE_NAMES.iter().any(|start| name.starts_with(start)) {
            texts.push(
                String::from_utf8_lossy(&fs::read(entry.path())?)
                    .trim()
                    .to_owned(),
            );
        }
    }
    Ok(texts)
}

/// Returns the notices that come with Rust's standard library, as HTML.
///
/// # Errors
/// rustc cannot be run.
pub(crate) fn of_standard_library() -> Result<String> {
    let sysroot = Command::new("rustc")
        .arg("--print=sysroot")
        .output()
        .context("running rustc")?
        .stdout;
    let path =
        Path::new(String::from_utf8(sysroot)?.trim()).join("share/doc/rust/COPYRIGHT-library.html");
    // a distribution's Rust keeps them elsewhere
    Ok(fs::read_to_string(&path).unwrap_or_else(|error| {
        eprintln!("WARNING: the packages lack {}: {error}", path.display());
        "<p>Rust's standard library has the license MIT OR Apache-2.0.</p>\n".to_owned()
    }))
}

fn allowed_libraries() -> Result<Vec<Library>> {
    // `cargo metadata` alone would add what the features of tests pull in
    let tree =
        "tree --package=fleetd --package=fleetctl --edges=normal,no-proc-macro --prefix=none";
    let linked = read_cargo(tree, "--target")?;
    let linked = BTreeSet::from_iter(linked.lines());
    let metadata = read_cargo("metadata --format-version=1", "--filter-platform")?;
    let mut libraries = serde_json::from_str::<Metadata>(&metadata)?.packages;
    libraries.retain(|library| library.source.is_some() && linked.contains(&*library.title()));
    ensure!(!libraries.is_empty(), "cargo tree lists no library");
    for library in &libraries {
        ensure!(
            is_allowed(library.license()),
            "{} has {}; use another library, or add to ALLOWED in {}",
            library.title(),
            library.license(),
            file!()
        );
    }
    Ok(libraries)
}

fn read_cargo(arguments: &str, target_option: &str) -> Result<String> {
    let mut cargo = integration::cargo_command();
    cargo
        .args(arguments.split(' '))
        .args(["--locked", "--quiet", "--color=never"]);
    cargo.args(TARGETS.map(|target| format!("{target_option}={target}")));
    let output = cargo
        .current_dir(workspace())
        .stderr(Stdio::inherit())
        .output()?;
    ensure!(
        output.status.success(),
        "cargo {arguments} failed ({})",
        output.status
    );
    Ok(String::from_utf8(output.stdout)?)
}

fn is_allowed(license: &str) -> bool {
    Expression::parse_mode(license, ParseMode::LAX).is_ok_and(|expression| {
        expression.evaluate(|term| {
            term.license
                .id()
                .is_some_and(|id| ALLOWED.contains(&id.name))
        })
    })
}

#[cfg(test)]
mod tests {
    use super::{ALLOWED, is_allowed, standard_texts};

    #[test]
    fn each_allowed_license_has_a_standard_text() {
        for license in ALLOWED {
            assert_eq!(standard_texts(license).len(), 1, "{license}");
        }
        assert_eq!(standard_texts("Apache-2.0/MIT").len(), 2);
        assert!(standard_texts("GPL-2.0-only OR MIT")[0].starts_with("MIT License"));
    }

    #[test]
    fn one_of_the_choices_must_have_only_allowed_licenses() {
        for license in [
            "MIT/Apache-2.0",
            "GPL-2.0-only OR MIT",
            "Apache-2.0 AND ISC",
        ] {
            assert!(is_allowed(license), "{license}");
        }
        for license in [
            "GPL-2.0-only",
            "(MIT OR ISC) AND GPL-2.0-only",
            "no license",
        ] {
            assert!(!is_allowed(license), "{license}");
        }
    }
}

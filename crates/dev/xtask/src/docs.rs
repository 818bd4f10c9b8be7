//! `cargo xtask docs`: builds the site with mdBook, and the manual pages with lowdown.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use crate::build::{run_in_workspace, target_dir, workspace};
use crate::deps;

const MDBOOK: &str = "mdbook@0.5.2";

/// Name, section, subject and source of the pages that `fleetctl man` does not write. Tests copy the tables
/// of options into these sources.
const MANUAL_PAGES: [(&str, u8, &str, &str); 3] = [
    ("fleetd", 8, "the daemon of a Flotilla cluster", "fleetd.md"),
    (
        "fleet.conf",
        5,
        "the configuration of fleetd",
        "configuration.md",
    ),
    (
        "fleet.unit",
        5,
        "the options of [X-Fleet] in unit files",
        "unit-options.md",
    ),
];

/// Builds the site and the manual pages. Returns a directory with the layout of `/usr/share`.
///
/// # Errors
/// A program cannot be installed, or fails.
pub(crate) fn build() -> Result<PathBuf> {
    let (output, work) = (target_dir().join("docs"), working_copy()?);
    let site = output.join("doc/flotilla/html");
    run_in_workspace(
        Command::new(mdbook()?)
            .arg("build")
            .arg(&work)
            .arg("--dest-dir")
            .arg(&site),
    )?;
    write_manual_pages(&work, &output)?;
    println!("The manual is {}", site.join("index.html").display());
    Ok(output)
}

/// Like [`build`], without the site, which needs mdBook.
///
/// # Errors
/// lowdown cannot be installed, or fails.
pub(crate) fn build_manual_pages() -> Result<PathBuf> {
    let output = target_dir().join("tmp/manual-pages");
    write_manual_pages(&working_copy()?, &output)?;
    Ok(output)
}

fn working_copy() -> Result<PathBuf> {
    let work = target_dir().join("tmp/docs");
    _ = fs::remove_dir_all(&work);
    copy_pages(&workspace().join("docs"), &work, 0)?;
    Ok(work)
}

fn write_manual_pages(work: &Path, output: &Path) -> Result<()> {
    deps::ensure(&[deps::DOCS])?;
    for (name, section, subject, source) in MANUAL_PAGES {
        let (input, directory) = (
            work.join("reference").join(source),
            output.join(format!("man/man{section}")),
        );
        let body = for_terminals(
            &fs::read_to_string(&input).with_context(|| format!("reading {source}"))?,
        );
        fs::write(
            &input,
            format!(
                "title: {name}\nsection: {section}\nsource: Flotilla\n\n# NAME\n\n{name} - {subject}\n\n# DESCRIPTION\n{body}\n\
             # SEE ALSO\n\nfleetctl(1), fleetd(8), fleet.conf(5), fleet.unit(5), /usr/share/doc/flotilla/html\n"
            ),
        )?;
        fs::create_dir_all(&directory)?;
        let page = directory.join(format!("{name}.{section}"));
        run_in_workspace(
            Command::new("lowdown")
                .args(["-stman", "--out-no-smarty", "-o"])
                .args([page, input]),
        )?;
    }
    Ok(())
}

/// Returns the program mdBook. If it is missing, cargo installs it, because Debian has no package.
fn mdbook() -> Result<PathBuf> {
    if Command::new("mdbook").arg("--version").output().is_ok() {
        return Ok("mdbook".into());
    }
    let root = target_dir().join("tmp/mdbook");
    let program = root.join("bin/mdbook");
    if !program.exists() {
        let install = [
            "install",
            "--locked",
            "--debug",
            "--no-default-features",
            "--features=search",
            MDBOOK,
            "--root",
        ];
        run_in_workspace(integration::cargo_command().args(install).arg(root))?;
    }
    Ok(program)
}

/// Copies a directory that is `depth` levels below `docs`. Links to files outside of `docs` become
/// plain text.
fn copy_pages(from: &Path, to: &Path, depth: usize) -> Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let name = entry?.file_name();
        let (from, to) = (from.join(&name), to.join(&name));
        if from.is_dir() {
            copy_pages(&from, &to, depth + 1)?;
        } else if from.extension().is_some_and(|it| it == "md") {
            fs::write(
                to,
                without_links(&fs::read_to_string(from)?, &"../".repeat(depth + 1)),
            )?;
        } else {
            fs::copy(from, to)?;
        }
    }
    Ok(())
}

/// Replaces the links whose targets begin with `prefix` by their labels.
fn without_links(text: &str, prefix: &str) -> String {
    let mut text = text.to_owned();
    while let Some((before, after)) = text.split_once(&format!("]({prefix}"))
        && let Some(((before, label), (_, after))) =
            before.rsplit_once('[').zip(after.split_once(')'))
    {
        text = [before, label, after].concat();
    }
    text
}

/// Drops the title and the links of a page, and turns its tables, which are too wide, into lists.
fn for_terminals(page: &str) -> String {
    let (mut text, mut titles) = (String::new(), Vec::new());
    for line in without_links(page, "").lines().skip(1) {
        let row = line.strip_prefix("| ").and_then(|it| it.strip_suffix(" |"));
        match row.map(|it| Vec::from_iter(it.split(" | ").map(str::to_owned))) {
            Some(cells) if titles.is_empty() => titles = cells,
            Some(cells) => {
                let mut details = Vec::from_iter(
                    titles
                        .iter()
                        .zip(&cells)
                        .skip(1)
                        .filter(|(_, cell)| !cell.is_empty()),
                );
                details.sort_by_key(|(title, _)| *title != "meaning");
                let details = details.iter().map(|(title, cell)| {
                    if *title == "meaning" || titles.len() == 2 {
                        (*cell).clone()
                    } else {
                        format!("*{title}*: {cell}")
                    }
                });
                text += &format!(
                    "{}\n: {}\n\n",
                    cells[0],
                    Vec::from_iter(details).join("  \n    ")
                );
            }
            None if line.starts_with("|-") => {}
            None => {
                titles.clear();
                text += &line.strip_prefix("## ").map_or_else(
                    || line.replacen("### ", "## ", 1),
                    |it| format!("# {}", it.to_uppercase()),
                );
                text.push('\n');
            }
        }
    }
    text
}

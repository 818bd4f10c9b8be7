//! Mistakes in the files that travel with units (`Files=`), and in the paths that lead to them.

mod uses;

use std::collections::BTreeSet;

use api_types::v2::{FileProblem, MachineSummary};
use client::Client;
use model::Requirements;
use model::files::{DIRECTORY, Entry};
use model::requirements::{FILES, PROJECT, SECTION};
use terminal::format::short_id;
use unitfile::{UnitFile, UnitName, UnitOption};

use super::places::Places;
use crate::files::{DirectoryFiles, FileType, LocalTree, UnitFiles};
use uses::Use;

/// How many files with the same kind of problem are named for one unit.
const MAX_PER_KIND: usize = 5;

/// A message about an option of a unit.
type Finding<'a> = (&'a UnitOption, String);

/// Returns an error for each unit whose files cannot be shipped, and warnings for other mistakes.
pub(super) async fn problems(
    client: &Client,
    places: &Places<'_>,
    files: &DirectoryFiles,
) -> BTreeSet<FileProblem> {
    let mut problems = BTreeSet::new();

    let is_program = |kind: &FileType| matches!(kind, FileType::Program(_));
    let has_programs = |unit: &UnitFiles| matches!(&unit.tree, Some(Ok(tree)) if tree.types.values().any(is_program));
    let mut machines = Vec::new();
    if files.units.values().any(has_programs) {
        // ignore an error: the check by systemd also asks the cluster, and reports its failure
        machines = client.machine_summaries().await.unwrap_or_default();
    }

    for (name, UnitFiles { file, tree, .. }) in &files.units {
        let findings = match (tree, files_option(file)) {
            (Some(Err(error)), Some(option)) => vec![(option, format!("{error:#}"))],
            (Some(Ok(tree)), Some(option)) => {
                let has_files = true;
                let uses = uses::find(name, file, has_files);
                let mut findings = uses::problems(&uses, Some(&tree.manifest));
                findings.extend(about_contents(tree).map(|message| (option, message)));
                findings.extend(about_working_directory(file, &uses));
                let possible = possible_machines(name, file, &machines);
                findings.extend(about_processors(tree, &uses, option, &possible));
                findings
            }
            _ => {
                let has_files = false;
                uses::problems(&uses::find(name, file, has_files), None)
            }
        };
        problems.extend(findings.into_iter().map(|(option, message)| FileProblem {
            error: matches!(tree, Some(Err(_))),
            ..places.warning(name, message, |written| {
                is_same(written, option).then_some(())
            })
        }));
    }
    problems
}

fn files_option(file: &UnitFile) -> Option<&UnitOption> {
    file.section(SECTION)
        .find(|option| [FILES, PROJECT].contains(&option.name.as_str()))
}

/// Warns of private keys, scripts with CRLF, and links that lead nowhere.
fn about_contents(tree: &LocalTree) -> impl Iterator<Item = String> {
    let types = tree.types.iter();
    let keys = types.filter(|(_, found)| **found == FileType::PrivateKey);
    let keys = keys.take(MAX_PER_KIND).map(|(path, _)| {
        format!("{path} has a private key, but every user can read files; use LoadCredential=")
    });
    let scripts = tree.types.iter();
    let scripts = scripts
        .filter(|(path, kind)| **kind == FileType::ScriptWithCrlf && is_executable(tree, path));
    let scripts = scripts.take(MAX_PER_KIND).map(|(path, _)| {
        format!("{path} has the line ends of Windows (CRLF), and cannot be run; convert it with dos2unix")
    });
    let links = tree
        .manifest
        .entries()
        .iter()
        .filter_map(|(path, entry)| match entry {
            Entry::Link(target) if tree.manifest.resolve(path).is_none() => Some(format!(
                "{path} is a link to {target}, which Files= does not provide"
            )),
            _ => None,
        });
    keys.chain(scripts).chain(links.take(MAX_PER_KIND))
}

fn is_executable(tree: &LocalTree, path: &str) -> bool {
    let entry = tree.manifest.entries().get(path);
    matches!(
        entry,
        Some(Entry::File {
            executable: true,
            ..
        })
    )
}

/// Warns of a `WorkingDirectory=` among the shipped files with `UpdateMode=reload`. After a reload,
/// the process would still be in the directory of the old version.
fn about_working_directory<'a>(file: &UnitFile, uses: &[Use<'a>]) -> Option<Finding<'a>> {
    let mode = file.values(SECTION, "UpdateMode").last().map(str::trim);
    if mode != Some("reload") {
        return None;
    }
    let found = uses
        .iter()
        .find(|used| used.option.name == "WorkingDirectory")?;
    let message = format!(
        "with UpdateMode=reload, the working directory keeps the previous files; use paths that \
         begin with {DIRECTORY}/%N"
    );
    Some((found.option, message))
}

/// The machines that may get a unit, as far as their processors are known.
pub(crate) fn possible_machines<'a>(
    name: &UnitName,
    file: &UnitFile,
    machines: &'a [MachineSummary],
) -> Vec<&'a MachineSummary> {
    let requirements = Requirements::from_unit_file(name, file);
    let id = requirements.machine_id.as_deref().unwrap_or_default();
    let is_possible = |machine: &&MachineSummary| {
        !machine.architecture.is_empty()
            && machine.machine_id.starts_with(id)
            && requirements.selector.matches(&machine.metadata)
    };
    machines.iter().filter(is_possible).collect()
}

/// Programs of which each machine must be able to run at least one.
struct Alternatives<'a> {
    /// The option at which a mismatch is reported.
    option: &'a UnitOption,
    /// The path of each program, and the processor that it is built for.
    programs: Vec<(String, &'static str)>,
}

/// Warns of programs that are built for another processor than one of the `machines` has.
///
/// Each program that the unit names must run on all machines. If it names none, a script may choose
/// between `app-amd64` and `app-arm64`, so one matching executable for each machine is enough.
fn about_processors<'a>(
    tree: &LocalTree,
    uses: &[Use<'a>],
    files_option: &'a UnitOption,
    machines: &[&MachineSummary],
) -> Vec<Finding<'a>> {
    let target_of = |path: &String| match tree.types.get(path) {
        Some(FileType::Program(target)) => Some(*target),
        _ => None,
    };
    let named = uses.iter().filter_map(|used| {
        let (path, _) = tree.manifest.resolve(used.path()?)?;
        let target = target_of(&path)?;
        Some(Alternatives {
            option: used.option,
            programs: vec![(path, target)],
        })
    });
    let mut choices: Vec<_> = named.collect();
    if choices.is_empty() {
        let executable = tree.types.keys().filter(|path| is_executable(tree, path));
        let programs = executable.filter_map(|path| Some((path.clone(), target_of(path)?)));
        choices.push(Alternatives {
            option: files_option,
            programs: programs.collect(),
        });
    }
    let finding = |Alternatives { option, programs }: Alternatives<'a>| {
        let (path, target) = programs.first()?;
        let machine = machines.iter().find(|machine| {
            let mut targets = programs.iter().map(|(_, target)| target);
            !targets.any(|target| can_run(&machine.architecture, target))
        })?;
        let (id, processor) = (short_id(&machine.machine_id), &machine.architecture);
        let message = format!(
            "{path} is built for {target}, but machine {id} runs Linux on {processor}; build it for \
             that, or choose the machines with MachineMetadata="
        );
        Some((option, message))
    };
    choices.into_iter().filter_map(finding).collect()
}

pub(crate) fn can_run(processor: &str, target: &str) -> bool {
    processor == target || matches!((processor, target), ("x86_64", "x86") | ("aarch64", "arm"))
}

/// Compares an option as it is written with one as systemd reads it, whose lines are joined.
fn is_same(written: &UnitOption, read: &UnitOption) -> bool {
    let is_text = |c: &char| !c.is_whitespace() && *c != '\\';
    let text = |option: &UnitOption| option.value.chars().filter(is_text).collect::<String>();
    written.name == read.name && text(written) == text(read)
}

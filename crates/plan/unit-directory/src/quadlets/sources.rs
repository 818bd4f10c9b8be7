//! Finds the Quadlets among the files of a directory, and adds their drop-ins.
//!
//! `web.container` has two kinds of drop-ins: its own in `web.container.d`, and those of its
//! service in `web.service.d`. All of them together make one [`Member`]. The Quadlet is *shadowed*
//! if the directory also has `web.service`, which is then used instead.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use api_types::v2::FileProblem;
use model::requirements::{SECTION, instances, stop_dependencies};
use quadlet::{Implied, Quadlet, QuadletKind, QuadletName};
use unitfile::{UnitFile, UnitName, UnitType, decode_lossy, drop_in_targets};

use super::Member;
use crate::{CREDENTIALS, FileKind, SourceFile, SourcePart, instance_number};

/// Whether a file may be a Quadlet or a drop-in of one, so that its content is needed.
pub fn is_quadlet_source(file: &SourceFile) -> bool {
    file.kind == FileKind::Other
        && !file.path.starts_with(CREDENTIALS)
        && (kind_of(&file.path).is_some() || drop_in_of(&file.path).is_some())
}

fn kind_of(path: &Path) -> Option<QuadletKind> {
    QuadletKind::from_suffix(path.extension()?.to_str()?)
}

/// Splits `web.container.d/a.conf` into its target `web.container` and its name `a.conf`.
fn drop_in_of(path: &Path) -> Option<(&str, &str)> {
    let target = path.parent()?.file_name()?.to_str()?.strip_suffix(".d")?;
    QuadletKind::from_suffix(target.rsplit('.').next()?)?;
    let name = path.file_name()?.to_str()?;
    name.ends_with(".conf").then_some((target, name))
}

/// Whether a file's content looks like a Quadlet. The suffix is not enough: consider `meson.build`,
/// Perl's `.pod` and systemd-networkd's `.network`.
fn is_quadlet(file: &SourceFile, kind: QuadletKind) -> bool {
    let text = decode_lossy(&file.content);
    let has_section = |name: &str| text.lines().any(|line| line.trim() == format!("[{name}]"));
    let may_be_empty = matches!(
        kind,
        QuadletKind::Volume | QuadletKind::Network | QuadletKind::Pod
    );
    let is_blank = |line: &str| line.trim().is_empty() || line.starts_with(['#', ';']);
    let is_unit = ["Unit", "X-Fleet", kind.section()]
        .into_iter()
        .any(has_section);
    let is_for_networkd = has_section("Match");
    (is_unit && !is_for_networkd) || (may_be_empty && text.lines().all(is_blank))
}

/// Drop-ins by target and then by name; see [`drop_in_of`].
type DropIns<'a> = BTreeMap<&'a str, BTreeMap<&'a str, &'a SourceFile>>;

/// Takes the Quadlets and their drop-ins out of `files`. Files that have such a name but are not
/// taken stay in the list, with their content cleared.
pub(super) fn take(files: &mut Vec<SourceFile>, problems: &mut Vec<FileProblem>) -> Vec<Member> {
    let mut reader = Reader::new(files, problems);
    let members = reader.read(files);
    let taken = reader.taken;
    files.retain(|file| !taken.contains(&file.path));
    for file in files.iter_mut().filter(|file| is_quadlet_source(file)) {
        file.content.clear();
    }
    members
}

/// Joins the texts of files, and notes which lines come from which file.
fn concatenate(files: &[&SourceFile]) -> (String, Vec<SourcePart>) {
    let (mut text, mut parts) = (String::new(), Vec::new());
    for file in files {
        if !parts.is_empty() {
            // an empty line ends a continuation at the end of the previous file
            text += "\n\n";
        }
        let first_line = text.lines().count() + 1;
        text += &decode_lossy(&file.content);
        parts.push(SourcePart {
            path: file.path.clone(),
            lines: first_line..text.lines().count() + 1,
        });
    }
    (text, parts)
}

/// The plain services that require one of the Quadlets or that one of them requires, directly or through
/// others. For their placement, they count as containers without podman's section.
pub(super) fn tied_services(files: &[SourceFile], quadlets: &[Member]) -> Vec<Member> {
    if quadlets.is_empty() {
        return Vec::new();
    }
    let mut ignored_problems = Vec::new();
    let reader = Reader::new(files, &mut ignored_problems);
    let places_itself = |member: &Member| {
        member
            .quadlet
            .file
            .values(SECTION, "MachineOf")
            .next()
            .is_some()
    };
    // a unit with its own `MachineOf=` is not tied automatically
    let needs = |one: &Member, other: &Member| {
        !places_itself(one)
            && !places_itself(other)
            && stop_dependencies(&one.service, &one.quadlet.file)
                .contains(&other.service.to_string())
    };
    let mut untied = Vec::from_iter(
        files
            .iter()
            .filter_map(|file| plain_service(file, &reader.service_drop_ins)),
    );
    let mut tied: Vec<Member> = Vec::new();
    // visit each Quadlet and each service found so far, and move its neighbors out of `untied`
    let mut next = 0;
    while let Some(known) = quadlets.iter().chain(&tied).nth(next) {
        let found = Vec::from_iter(
            untied.extract_if(.., |other| needs(known, other) || needs(other, known)),
        );
        tied.extend(found);
        next += 1;
    }
    tied
}

/// Reads `db.service` as if it were `db.container`. `None` for a file that is not a service.
fn plain_service<'a>(source: &'a SourceFile, service_drop_ins: &DropIns<'a>) -> Option<Member> {
    let FileKind::Unit(service) = &source.kind else {
        return None;
    };
    let name = QuadletName::parse(&format!("{}.container", service.stem()))?;
    let drop_ins = drop_ins_of(service_drop_ins, drop_in_targets(service));
    let parts = std::iter::once(source)
        .chain(drop_ins)
        .flat_map(SourceFile::parse);
    let file =
        UnitFile::from_options(parts.flat_map(|part| part.options().to_vec()).collect()).ok()?;
    (service.unit_type() == UnitType::Service).then(|| Member {
        path: source.path.clone(),
        text: String::new(),
        parts: Vec::new(),
        quadlet: Quadlet { name, file },
        service: service.clone(),
        is_plain: true,
        is_shadowed: false,
        implied: Implied::default(),
        joined: Vec::new(),
        data: Vec::new(),
        problems: Vec::new(),
    })
}

struct Reader<'a> {
    drop_ins: DropIns<'a>,
    service_drop_ins: DropIns<'a>,
    /// The units that have plain unit files, and so shadow Quadlets.
    units: BTreeSet<&'a UnitName>,
    problems: &'a mut Vec<FileProblem>,
    /// The files that have become part of a member, or were refused.
    taken: BTreeSet<PathBuf>,
}

impl<'a> Reader<'a> {
    fn new(files: &'a [SourceFile], problems: &'a mut Vec<FileProblem>) -> Self {
        let mut reader = Reader {
            drop_ins: DropIns::new(),
            service_drop_ins: DropIns::new(),
            units: BTreeSet::new(),
            problems,
            taken: BTreeSet::new(),
        };
        for file in files {
            let (drop_ins, target, name) = match (&file.kind, drop_in_of(&file.path)) {
                (FileKind::Other, Some((target, name))) => (&mut reader.drop_ins, target, name),
                (FileKind::DropIn { target, file_name }, _) => {
                    (&mut reader.service_drop_ins, &**target, &**file_name)
                }
                (FileKind::Unit(name), _) => {
                    reader.units.insert(name);
                    continue;
                }
                _ => continue,
            };
            drop_ins
                .entry(target)
                .or_default()
                .entry(name)
                .or_insert(file);
        }
        reader
    }

    /// Returns a member for each Quadlet, and for each instance that has drop-ins of its own.
    fn read(&mut self, files: &[SourceFile]) -> Vec<Member> {
        let mut members: BTreeMap<UnitName, Member> = BTreeMap::new();
        let mut templates = Vec::new();
        let quadlets = files.iter().filter(|file| {
            is_quadlet_source(file)
                && kind_of(&file.path).is_some_and(|kind| is_quadlet(file, kind))
        });
        for file in quadlets {
            let Some(member) = self
                .name_or_refuse(file)
                .and_then(|name| self.member(file, name))
            else {
                self.taken.insert(file.path.clone());
                continue;
            };
            if let Some(first) = members.get(&member.service) {
                let (first, service) = (first.path.display(), &member.service);
                self.refuse(
                    file,
                    0,
                    format!("{first} gives {service}, too; rename one of them"),
                );
                continue;
            }
            if member.service.is_template() && !member.is_shadowed {
                let count = instances(&member.quadlet.file).unwrap_or(0);
                templates.push((file, member.quadlet.name.clone(), count));
            }
            members.insert(member.service.clone(), member);
        }
        for (file, template, count) in templates {
            for name in self.instances_with_drop_ins(&template, count) {
                if let Some(member) = self.member(file, name) {
                    members.entry(member.service.clone()).or_insert(member);
                }
            }
        }
        members.into_values().collect()
    }

    /// The instances that `Instances=` asks for, and that differ from their template.
    fn instances_with_drop_ins(&self, template: &QuadletName, count: u32) -> Vec<QuadletName> {
        let names = self
            .drop_ins
            .keys()
            .filter_map(|target| QuadletName::parse(target));
        let instances = names.filter(|name| {
            name.with_instance("").as_ref() == Some(template)
                && instance_number(name.default_service())
                    .is_some_and(|number| (1..=count).contains(&number))
        });
        instances.collect()
    }

    fn name_or_refuse(&mut self, file: &SourceFile) -> Option<QuadletName> {
        let name = file.path.file_name()?.to_string_lossy();
        let message = match QuadletName::parse(&name) {
            Some(name) if name.kind == QuadletKind::Container || !name.stem().contains('@') => {
                return Some(name);
            }
            Some(_) => {
                "only a .container can be a template; give each instance its own volume \
                        with Volume=data-%i:/data"
            }
            None => "the name of a unit may only have letters, digits and \":-_.@\"",
        };
        self.refuse(file, 0, message.to_owned());
        None
    }

    /// Merges a Quadlet with both kinds of drop-ins. `None` after an error has been recorded.
    fn member(&mut self, source: &SourceFile, name: QuadletName) -> Option<Member> {
        let files = [vec![source], drop_ins_of(&self.drop_ins, targets(&name))].concat();
        let own = self.merge(&files)?;
        let quadlet = Quadlet {
            name: name.clone(),
            file: own.clone(),
        };
        let service = match quadlet.service() {
            Ok(service) => service,
            Err(error) => {
                self.refuse(source, 0, format!("invalid ServiceName=: {error}"));
                return None;
            }
        };
        let is_shadowed = self.units.contains(&service);
        if !is_shadowed {
            self.taken
                .extend(files.iter().map(|file| file.path.clone()));
        }
        // add the service's drop-ins, whose errors are reported with those of other services
        let later = drop_ins_of(&self.service_drop_ins, drop_in_targets(&service));
        let later = Vec::from_iter(later.iter().flat_map(|file| file.parse()));
        let options = std::iter::once(&own)
            .chain(&later)
            .flat_map(UnitFile::options);
        let file = UnitFile::from_options(options.cloned().collect()).unwrap_or(own);
        let (text, parts) = concatenate(&files);
        Some(Member {
            path: source.path.with_file_name(name.to_string()),
            parts,
            text,
            quadlet: Quadlet { name, file },
            service,
            is_plain: false,
            is_shadowed,
            implied: Implied::default(),
            joined: Vec::new(),
            data: Vec::new(),
            problems: Vec::new(),
        })
    }

    fn merge(&mut self, files: &[&SourceFile]) -> Option<UnitFile> {
        let mut options = Vec::new();
        for file in files {
            match UnitFile::parse(&file.content) {
                Ok(parsed) => options.extend_from_slice(parsed.options()),
                Err(error) => {
                    self.refuse(file, error.line, error.kind.to_string());
                    return None;
                }
            }
        }
        let merged = UnitFile::from_options(options);
        let refuse = |error: unitfile::ParseError| self.refuse(files[0], 0, error.kind.to_string());
        merged.map_err(refuse).ok()
    }

    /// Records an error in a file. `line` is 0 if the error concerns the whole file.
    fn refuse(&mut self, file: &SourceFile, line: usize, message: String) {
        self.taken.insert(file.path.clone());
        self.problems.push(FileProblem {
            path: file.path.display().to_string(),
            line,
            error: true,
            message,
        });
    }
}

/// Returns the names, without `.d`, of a Quadlet's drop-in directories, such as `web.container` and
/// `container`. podman follows systemd's rules, with the Quadlet's suffix.
fn targets(name: &QuadletName) -> Vec<String> {
    let as_service = UnitName::parse(&format!("{}.service", name.stem()));
    let targets = as_service.iter().flat_map(drop_in_targets);
    let stems = targets.filter_map(|target| Some(target.strip_suffix("service")?.to_owned()));
    stems.map(|stem| stem + name.kind.suffix()).collect()
}

/// The drop-ins by file name. Of several with one name, that of the first target applies.
fn drop_ins_of<'a>(drop_ins: &DropIns<'a>, targets: Vec<String>) -> Vec<&'a SourceFile> {
    let mut by_name = BTreeMap::new();
    for target in targets {
        for (name, file) in drop_ins.get(target.as_str()).into_iter().flatten() {
            by_name.entry(*name).or_insert(*file);
        }
    }
    by_name.into_values().collect()
}

//! Finds out what a name stands for, if no unit has it.
//!
//! | typed | stands for |
//! |---|---|
//! | `shop-web` | the service `shop-web@.service`, with its instances |
//! | `web` | a process: the service `shop-web` of the set `shop` |
//! | `shop` | the set |
//! | `shop.example.com` | the services with that `Domain=`, and their set |

use std::collections::BTreeSet;

use model::Namespace;
use model::domain::{Domain, standard_spelling};
use unitfile::UnitName;

use crate::catalog::{Catalog, Entry, short_name};

/// What a name stands for.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Meaning {
    /// A template with its instances, or a single service.
    Service(UnitName),
    /// A set.
    Set(String),
    /// A domain whose units belong to no set.
    Domain(Domain),
}

/// The units that a name stands for.
#[derive(Debug, Clone)]
pub struct Target {
    /// What the name stands for.
    pub meaning: Meaning,
    /// The units, including templates.
    pub units: Vec<Entry>,
}

/// A name has several meanings.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{name} is ambiguous; name one of {}", listed(candidates))]
pub struct Unclear {
    /// The name as it was typed.
    pub name: String,
    /// A clear name for each meaning.
    pub candidates: Vec<String>,
}

fn listed(names: &[String]) -> String {
    match names {
        [first @ .., last] if !first.is_empty() => format!("{} and {last}", first.join(", ")),
        _ => names.concat(),
    }
}

impl Unclear {
    /// Returns the only candidate, if there is one. `spell` gives its clear name.
    ///
    /// # Errors
    /// There are several.
    pub fn choose<T>(
        name: &str,
        candidates: impl IntoIterator<Item = T>,
        spell: impl Fn(&T) -> String,
    ) -> Result<Option<T>, Unclear> {
        let mut all = Vec::from_iter(candidates);
        if all.len() <= 1 {
            return Ok(all.pop());
        }
        Err(Unclear {
            name: name.to_owned(),
            candidates: all.iter().map(spell).collect(),
        })
    }
}

impl Catalog {
    /// Resolves the argument of a command that takes a whole application. A domain stands for its set,
    /// and so does a name that the set shares with one of its services.
    ///
    /// # Errors
    /// The name has several meanings.
    pub fn resolve(
        &self,
        name: &str,
        namespace: Option<&Namespace>,
    ) -> Result<Option<Target>, Unclear> {
        let mut meanings = BTreeSet::new();
        let set = self.sets.get(&qualified(name, namespace));
        meanings.extend(set.cloned().map(Meaning::Set));
        // the processes of other sets do not make the name of a set ambiguous
        let services = match set {
            Some(_) => self.instances_named(name, namespace),
            None => self.services_named(name, namespace),
        };
        let outside = services.iter().filter(|unit| Some(&unit.set) != set);
        meanings.extend(outside.map(|unit| Meaning::Service(unit.service.clone())));
        if meanings.is_empty() {
            let serving = self.serving(name, namespace).into_iter();
            meanings.extend(serving.map(|(unit, domain)| match unit.set.as_str() {
                "" => Meaning::Domain(domain.clone()),
                set => Meaning::Set(set.to_owned()),
            }));
        }
        let spell = |meaning: &Meaning| match meaning {
            Meaning::Set(own) if Some(own) == set => format!("--set {own}"),
            Meaning::Service(service) if set.is_some() => service.to_string(),
            other => other.name(),
        };
        Ok(Unclear::choose(name, meanings, spell)?.map(|meaning| self.target(meaning)))
    }

    /// Resolves the argument of a command that takes one service. A domain or a set stands for its only
    /// service of which `fits` accepts a unit.
    ///
    /// # Errors
    /// Several services have the name, or belong to it.
    pub fn resolve_service(
        &self,
        name: &str,
        namespace: Option<&Namespace>,
        fits: impl Fn(&Entry) -> bool,
    ) -> Result<Option<Target>, Unclear> {
        let mut units = self.services_named(name, namespace);
        if units.is_empty() {
            let set = qualified(name, namespace);
            units.extend(self.units().filter(|unit| unit.set == set));
            units.extend(self.serving(name, namespace).into_iter().map(|it| it.0));
            units.retain(|unit| unit.is_service() && fits(unit));
        }
        self.only_service(name, units.into_iter())
    }

    /// Resolves the argument of `exec`, for which any ending of a process's name will do: `shop-web`
    /// stands for `my-shop-web`.
    ///
    /// # Errors
    /// Several processes have the ending.
    pub fn resolve_ending(
        &self,
        name: &str,
        namespace: Option<&Namespace>,
    ) -> Result<Option<Target>, Unclear> {
        let processes = self.units().filter(|unit| {
            let mut endings = unit
                .endings()
                .map(|it| qualified(it, unit.namespace.as_ref()));
            unit.has_project
                && unit.is_service()
                && endings.any(|it| it == qualified(name, namespace))
        });
        self.only_service(name, processes)
    }

    fn only_service<'a>(
        &self,
        name: &str,
        units: impl Iterator<Item = &'a Entry>,
    ) -> Result<Option<Target>, Unclear> {
        let services = BTreeSet::from_iter(units.map(|unit| &unit.service));
        let service = Unclear::choose(name, services, |it| short_name(it).to_owned())?;
        Ok(service.map(|service| self.target(Meaning::Service(service.clone()))))
    }

    /// Returns the units of a meaning.
    pub fn target(&self, meaning: Meaning) -> Target {
        let belongs = |unit: &&Entry| match &meaning {
            Meaning::Service(service) => unit.service == *service,
            Meaning::Set(set) => unit.set == *set,
            Meaning::Domain(domain) => unit.domains.contains(domain),
        };
        let units = self.units().filter(belongs).cloned().collect();
        Target { meaning, units }
    }

    /// The names of the sets, services, processes and domains, for completion.
    pub fn names(&self, namespace: Option<&Namespace>) -> BTreeSet<String> {
        let plain = |name: &str| namespace.map_or(name, |it| it.plain(name)).to_owned();
        let is_inside = |name: &str| namespace.is_none_or(|it| it.contains(name));
        let mut names = BTreeSet::from_iter(self.sets().filter(|set| is_inside(set)).map(plain));
        for unit in self.units().filter(|unit| is_inside(unit.name.as_str())) {
            names.extend(unit.domains.iter().map(|domain| domain.host().to_owned()));
            if unit.is_service() && unit.service.is_template() {
                names.insert(plain(unit.name.prefix()));
            }
            if unit.is_service() && unit.namespace.as_ref() == namespace {
                names.extend(unit.name_in_set().map(str::to_owned));
            }
        }
        names
    }

    /// The units of the services with this name. The first rule that finds any counts, so that a new
    /// application does not take the name from a template.
    fn services_named(&self, name: &str, namespace: Option<&Namespace>) -> Vec<&Entry> {
        let name_in_cluster = qualified(name, namespace);
        let is_named = |unit: &Entry, process: &str| {
            qualified(process, unit.namespace.as_ref()) == name_in_cluster
        };
        let services = || self.units().filter(|unit| unit.is_service());
        let mut found = self.instances_named(name, namespace);
        if found.is_empty() {
            let is_process = |unit: &&Entry| unit.process().is_some_and(|it| is_named(unit, it));
            found.extend(
                services()
                    .filter(|unit| unit.has_project)
                    .filter(is_process),
            );
        }
        if found.is_empty() {
            let is_part = |unit: &&Entry| unit.name_in_set().is_some_and(|it| is_named(unit, it));
            found.extend(services().filter(is_part));
        }
        found
    }

    /// The template `NAME@.service` and its instances.
    fn instances_named(&self, name: &str, namespace: Option<&Namespace>) -> Vec<&Entry> {
        let prefix = qualified(name, namespace);
        let services = self.units().filter(|unit| unit.is_service());
        services.filter(|it| it.name.prefix() == prefix).collect()
    }

    /// The units that serve a host name. A URL with a path selects the longest `Domain=` that has it.
    fn serving(&self, name: &str, namespace: Option<&Namespace>) -> Vec<(&Entry, &Domain)> {
        let address = name.split(['?', '#']).next().unwrap_or(name);
        let Some(wanted) = Domain::parse(&standard_spelling(address)) else {
            return Vec::new();
        };
        let inside = self
            .units()
            .filter(|unit| namespace.is_none() || unit.namespace.as_ref() == namespace);
        let all = inside.flat_map(|unit| unit.domains.iter().map(move |domain| (unit, domain)));
        let mut found = Vec::from_iter(all.filter(|(_, domain)| domain.host() == wanted.host()));
        if !wanted.path().is_empty() {
            let has_path = |domain: &Domain| {
                let rest = wanted.path().strip_prefix(domain.path());
                rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
            };
            found.retain(|(_, domain)| has_path(domain));
            let longest = found.iter().map(|(_, domain)| domain.path().len()).max();
            found.retain(|(_, domain)| Some(domain.path().len()) == longest);
        }
        found
    }
}

fn qualified(name: &str, namespace: Option<&Namespace>) -> String {
    namespace.map_or_else(|| name.to_owned(), |it| it.qualify(name))
}

impl Entry {
    /// The process `web` for the unit `shop-web@1.service` of the set `shop`.
    fn name_in_set(&self) -> Option<&str> {
        let rest = self.name.prefix().strip_prefix(&self.set)?;
        rest.strip_prefix('-').filter(|_| !self.set.is_empty())
    }

    /// As [`name_in_set`](Self::name_in_set), or else the last part of the name.
    fn process(&self) -> Option<&str> {
        self.name_in_set().or(self.endings().last())
    }

    /// `shop-web` and `web` for `my-shop-web@1.service`.
    fn endings(&self) -> impl Iterator<Item = &str> {
        let prefix = self.name.prefix();
        let plain = self
            .namespace
            .as_ref()
            .map_or(prefix, |it| it.plain(prefix));
        plain.match_indices('-').map(|(dash, _)| &plain[dash + 1..])
    }
}

impl Meaning {
    /// The name for people, which commands accept.
    pub fn name(&self) -> String {
        match self {
            Meaning::Service(service) => short_name(service).to_owned(),
            Meaning::Set(set) => set.clone(),
            Meaning::Domain(domain) => format!("{}{}", domain.host(), domain.path()),
        }
    }
}

impl Target {
    /// The name of the set, if the target is one.
    pub fn set(&self) -> Option<&str> {
        match &self.meaning {
            Meaning::Set(set) => Some(set),
            _ => None,
        }
    }

    /// The units without the templates.
    pub fn copies(&self) -> impl Iterator<Item = &Entry> {
        self.units.iter().filter(|unit| !unit.name.is_template())
    }

    /// The templates and the single units.
    pub fn services(&self) -> BTreeSet<&UnitName> {
        self.units.iter().map(|unit| &unit.service).collect()
    }

    /// Returns any one unit of a service, if possible a running one. `web@1` and `web@2` are
    /// interchangeable.
    ///
    /// # Errors
    /// The instances have names, such as `web@eu` and `web@us`.
    pub fn any_copy(&self, typed: &str) -> Result<Option<&Entry>, Unclear> {
        let is_inactive = |unit: &Entry| unit.desired == model::DesiredState::Inactive;
        let has_machine = self.copies().any(|unit| !is_inactive(unit));
        let usable = Vec::from_iter(self.copies().filter(|it| !(has_machine && is_inactive(it))));
        let choices = BTreeSet::from_iter(usable.iter().map(|unit| {
            match unit.name.instance().map(str::parse::<u32>) {
                Some(Ok(_)) => unit.name.prefix(),
                _ => unit.name.stem(),
            }
        }));
        Unclear::choose(typed, choices, |choice| (*choice).to_owned())?;
        Ok(usable.into_iter().min_by_key(|unit| !unit.is_running))
    }
}

//! The containers that ordinary services run with `docker` or `podman`. Their processes are outside of
//! the service's control group, and count as those of the service.
//!
//! A service owns the containers that it has created. Its machine adds a *mark* to each `run` and
//! `create` in the service's commands, which the engine stores with the container. The mark is a
//! variable, because podman keeps labels only in its database, and a guard must not depend on the engine.

use std::fmt;

/// The variable in a container's environment that is its mark: `UNIT/service/INVOCATION_ID`. With `job` in
/// the middle, the unit owns the container only during the run that has created it.
pub const MARK: &str = "FLEET_CONTAINER_OWNER";

/// The directory in `/run/fleet` that has a directory for each unit that runs containers. That has a file
/// for each container that the unit owns without a mark, named by its ID.
pub const OWNERS_DIRECTORY: &str = "container-owners";

/// A program that runs containers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Engine {
    /// `docker`
    Docker,
    /// `podman`
    Podman,
}

impl Engine {
    /// The engine whose command line has this name.
    pub fn named(program: &str) -> Option<Engine> {
        let mut all = [Engine::Docker, Engine::Podman].into_iter();
        all.find(|engine| engine.program() == program)
    }

    /// The name of its command line.
    pub fn program(self) -> &'static str {
        match self {
            Engine::Docker => "docker",
            Engine::Podman => "podman",
        }
    }
}

/// A container by its name or its ID, written as `docker:NAME`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Container {
    /// The engine that runs it.
    pub engine: Engine,
    name: String,
}

impl Container {
    /// `None` if the engines would refuse the name.
    pub fn new(engine: Engine, name: &str) -> Option<Container> {
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || "_.-".contains(c);
        let is_valid =
            name.starts_with(|c: char| c.is_ascii_alphanumeric()) && name.chars().all(is_allowed);
        is_valid.then(|| Container {
            engine,
            name: name.to_owned(),
        })
    }

    /// Reads `docker:NAME`.
    pub fn parse(text: &str) -> Option<Container> {
        let (program, name) = text.split_once(':')?;
        Container::new(Engine::named(program)?, name)
    }

    /// Its name or its ID, as the engine takes it.
    pub fn name(&self) -> &str {
        &self.name
    }
}

impl fmt::Display for Container {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.engine.program(), self.name)
    }
}

//! Adds the units that belong to the Quadlets among the arguments.

use client::{Client, ClientError};
use local_units::quadlets::{LocalQuadlets, pod_members};
use unitfile::UnitName;

use super::UnitArgument;

/// Adds the local Quadlets that those of the arguments need, and the members of pods, as systemd would
/// start them.
pub(crate) async fn with_needed(
    client: &Client,
    mut arguments: Vec<UnitArgument>,
) -> Vec<UnitArgument> {
    let mut local = LocalQuadlets::default();
    let mut next = 0;
    while let Some(argument) = arguments.get(next).cloned() {
        next += 1;
        if let Ok(name) = UnitName::parse(client.namespace().plain(&argument.name))
            && !argument.path.exists()
        {
            for other in local.started_with(client, &name, &argument.path).await {
                add(&mut arguments, &argument, &other);
            }
        }
    }
    arguments
}

/// Which members of a pod a command includes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum PodMembers {
    All,
    StartingWithPod,
}

/// Adds the units of the cluster that are members of the pods among the arguments.
///
/// # Errors
/// There is a pod, and the request fails.
pub(crate) async fn with_members(
    client: &Client,
    mut arguments: Vec<UnitArgument>,
    members: PodMembers,
) -> Result<Vec<UnitArgument>, ClientError> {
    let may_be_pod = |argument: &&UnitArgument| {
        argument.name.ends_with("-pod.service") || argument.text.ends_with(".pod")
    };
    let pods = Vec::from_iter(arguments.iter().filter(may_be_pod).cloned());
    if pods.is_empty() {
        return Ok(arguments);
    }
    let names = Vec::from_iter(pods.iter().map(|pod| client.namespace().plain(&pod.name)));
    let is_start = members == PodMembers::StartingWithPod;
    for (pod, member) in pod_members(client, &names, is_start).await? {
        add(&mut arguments, &pods[pod], &member);
    }
    Ok(arguments)
}

fn add(arguments: &mut Vec<UnitArgument>, beside: &UnitArgument, unit: &UnitName) {
    if arguments
        .iter()
        .all(|argument| argument.namespace.plain(&argument.name) != unit.as_str())
    {
        arguments.push(beside.for_sibling(unit.as_str()));
    }
}

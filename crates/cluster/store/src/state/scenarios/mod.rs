//! Runs the scenarios in `tests/scenarios`: commands, `----`, and the expected responses.
//!
//! The parts of a file share one state. `UPDATE=1 cargo test -p store` updates the expected
//! responses. `parse.rs` describes the syntax of commands.

#![allow(clippy::unwrap_used)]

mod parse;
mod print;

use testkit::scenario;

use super::{State, check, check_range, check_txn, is_read_only};
use crate::proto::etcdserverpb::RangeRequest;
use crate::proto::storepb::command::Op;
use parse::{Command, Watch};

#[test]
fn scenarios_have_the_expected_responses() {
    for path in scenario::files("tests/scenarios", "txt") {
        scenario::check(&path, &play(&std::fs::read_to_string(&path).unwrap()));
    }
}

fn play(scenario: &str) -> String {
    let mut state = State::default();
    let parts = scenario
        .trim_end()
        .split("\n\n")
        .map(|part| play_part(&mut state, part));
    parts.collect::<Vec<_>>().join("\n") + ""
}

fn play_part(state: &mut State, part: &str) -> String {
    let commands = part
        .split_once("----")
        .map_or(part, |(commands, _)| commands);
    let mut answer = commands.to_owned();
    if part.contains("----") {
        answer += "----\n";
        for command in parse::commands(commands) {
            answer += &apply_op(state, &command);
        }
    } else if !answer.ends_with('\n') {
        answer.push('\n');
    }
    answer
}

fn apply_op(state: &mut State, command: &Command) -> String {
    match command {
        Command::Op(Op::Txn(txn)) if is_read_only(txn) => {
            let read = check_txn(txn).and_then(|()| state.read_txn(txn));
            read.map_or_else(print::refusal, |response| print::txn(&response, 0))
        }
        Command::Op(op) => match check(op).and_then(|()| state.apply(op).reply) {
            Ok(reply) => print::reply(&reply),
            Err(refusal) => print::refusal(refusal),
        },
        Command::Get(get) => print_get(state, get),
        Command::Watch(watch) => print_watch(state, watch),
        Command::Lessor => print::leases(state),
    }
}

fn print_get(state: &State, get: &RangeRequest) -> String {
    let read = check_range(get).and_then(|()| state.range(get));
    read.map_or_else(print::refusal, |response| print::range(&response, 0))
}

/// Reads all events, batch by batch.
fn print_watch(state: &State, watch: &Watch) -> String {
    let mut text = String::new();
    let mut from = watch.from;
    while from <= state.revision() {
        match state.events(&watch.filter, from, watch.limit) {
            Ok(page) => {
                text += &print::page(&page);
                from = page.next;
            }
            Err(compacted) => return text + &format!("compacted at {compacted}\n"),
        }
    }
    text
}

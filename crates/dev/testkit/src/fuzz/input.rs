//! Nearly valid inputs: samples with random changes.

use std::ops::Range;

use crate::Rng;

/// One of the samples with up to eight changes, and about `max_size` bytes at most.
pub fn mutated(random: &mut Rng, samples: &[&str], words: &[&str], max_size: usize) -> Vec<u8> {
    let mut input = random.pick(samples).as_bytes().to_vec();
    for _ in 0..random.below(9) {
        let (from, to) = range(random, &input);
        match random.below(10) {
            0 => drop(input.drain(from..to)),
            1 => input[from..to].reverse(),
            2 => input.insert(from, random.below(256) as u8),
            3 => {
                let other = random.pick(samples).as_bytes();
                let (begin, end) = range(random, other);
                input.splice(from..to, other[begin..end].iter().copied());
            }
            4 => {
                let (from, to) = lines(&input, from, to);
                repeat(random, &mut input, from..to, max_size);
            }
            5 => repeat(random, &mut input, from..to, max_size),
            _ => {
                let word = random.pick(words).as_bytes();
                let to = if random.below(2) == 0 { from } else { to };
                input.splice(from..to, word.iter().copied());
            }
        }
    }
    input
}

/// A range of the input, usually a short one.
fn range(random: &mut Rng, input: &[u8]) -> (usize, usize) {
    let from = random.below(input.len());
    let rest = input.len() - from;
    let longest = if random.below(4) == 0 {
        rest
    } else {
        rest.min(16)
    };
    (from, from + random.below(longest + 1))
}

/// Extends a range to whole lines.
fn lines(input: &[u8], from: usize, to: usize) -> (usize, usize) {
    let begin = input[..from].iter().rposition(|byte| *byte == b'\n');
    let end = input[to..].iter().position(|byte| *byte == b'\n');
    (
        begin.map_or(0, |at| at + 1),
        end.map_or(input.len(), |at| to + at + 1),
    )
}

/// Repeats a range a few times, and sometimes as often as the maximum size allows.
fn repeat(random: &mut Rng, input: &mut Vec<u8>, range: Range<usize>, max_size: usize) {
    let from = range.start;
    let piece = input[range].to_vec();
    let room = max_size.saturating_sub(input.len()) / piece.len().max(1);
    let most = if random.below(16) == 0 {
        room
    } else {
        [4, 300][random.below(2)]
    };
    let times = random.below(room.min(most) + 1);
    input.splice(from..from, piece.repeat(times));
}

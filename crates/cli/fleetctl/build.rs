//! Compiles the files that `unitfiles/installed-files` lists into fleetctl.

use std::error::Error;
use std::fmt::Write as _;
use std::path::Path;
use std::{env, fs};

fn main() -> Result<(), Box<dyn Error>> {
    let list = "../../../unitfiles/installed-files";
    println!("cargo::rerun-if-changed={list}");
    let mut table = String::new();
    for line in fs::read_to_string(list)?.lines() {
        match Vec::from_iter(line.split_whitespace())[..] {
            [] | ["#", ..] => {}
            [source, path] => writeln!(table, "({path:?}, unitfile!({source:?})),")?,
            _ => return Err(format!("{list}: expected a file and its path: {line:?}").into()),
        }
    }
    let output = Path::new(&env::var("OUT_DIR")?).join("installed_files.rs");
    Ok(fs::write(output, format!("&[{table}]"))?)
}

//! Runs each story in a process of its own, as soon as the host has room for it.
//!
//! `target/stories/times.txt` gets the time of each story, and a directory beside it the output and the
//! journals of one that has failed.

use std::fs::{self, File};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use integration::evidence;

use super::Story;
use super::load::{INTERVAL, Load, Sample};
use crate::steps::processors;
use crate::test::programs::TestProgram;

/// Stories that wait leave the processors free, but many of them may continue at the same moment.
const MAX_PER_PROCESSOR: usize = 6;

/// The test of a story on a cluster that others use after it. One process runs all of these.
const SHARED: &str = "on_a_shared_cluster";

/// Runs a program with its output in a file, and notes its processor time as a lab does.
const TIMED: &str = r#"TIMEFORMAT=$'%U\n%S'; { time "${@:2}" &>"$0"; } 2>>"$1""#;

const OUTPUT: &str = "output.log";

/// How much of a failed story's output is printed. The cause comes first.
const PRINTED_CHARACTERS: usize = 20_000;

/// The stories of one process.
struct Job<'a> {
    name: String,
    stories: Vec<&'a Story>,
}

struct Running<'a> {
    job: Job<'a>,
    process: Child,
    start: Instant,
    directory: PathBuf,
}

/// Runs the stories with these further environment variables, and keeps their files in `home`.
///
/// # Errors
/// A story failed; the message names its directory.
pub(super) fn run(
    program: &TestProgram,
    stories: &[Story],
    variables: &[(&str, &str)],
    home: &Path,
) -> Result<()> {
    fs::create_dir_all(home)?;
    let times_file = home.join("times.txt");
    let mut times = File::create(&times_file)?;
    writeln!(times, "SECONDS     CPU  STORY")?;
    let mut jobs = jobs(stories).into_iter().peekable();
    let (mut running, mut load) = (Vec::<Running>::new(), Load::default());
    let (mut passed, mut failed) = (0, Vec::new());
    while jobs.peek().is_some() || !running.is_empty() {
        load.add(Sample::read()?);
        let has_room = load.has_room() && running.len() < MAX_PER_PROCESSOR * processors();
        let may_start = |job: &Job| running.is_empty() || (has_room && !job.needs_idle_host());
        if let Some(job) = jobs.next_if(may_start) {
            running.push(job.start(program, variables, home)?);
            load = Load::default();
        }
        std::thread::sleep(INTERVAL);
        let has_ended = |it: &mut Running| !matches!(it.process.try_wait(), Ok(None));
        for mut ended in running.extract_if(.., has_ended) {
            let (name, seconds) = (&ended.job.name, ended.start.elapsed().as_secs_f32());
            let used = processor_time(&ended.directory);
            writeln!(times, "{seconds:7.1} {used:7.1}  {name}")?;
            if ended.process.wait()?.success() {
                println!("ok {seconds:5.0} s  {name}");
                passed += ended.job.stories.len();
                fs::remove_dir_all(&ended.directory)?;
            } else {
                println!("FAILED after {seconds:.0} s: {name}");
                print_failure(&ended.directory)?;
                failed.push(ended.directory.display().to_string());
            }
        }
    }
    println!("The time of each story is in {}", times_file.display());
    println!("stories: {passed} passed, {} failed", failed.len());
    ensure!(
        failed.is_empty(),
        "the output and the journals of the failed stories are in:\n    {}",
        failed.join("\n    ")
    );
    Ok(())
}

/// Long stories come first, so that short ones fill the end. Those for an idle host come last. A fixed
/// hash mixes the subjects: similar stories would all need the processors at the same moment.
fn jobs(stories: &[Story]) -> Vec<Job<'_>> {
    let (shared, own): (Vec<_>, Vec<_>) = stories.iter().partition(|story| story.is_in(SHARED));
    let mut jobs = Vec::from_iter(own.into_iter().map(|story| Job {
        name: story.to_string(),
        stories: vec![story],
    }));
    if !shared.is_empty() {
        let name = SHARED.to_owned();
        let stories = shared;
        jobs.push(Job { name, stories });
    }
    let hasher = BuildHasherDefault::<DefaultHasher>::default();
    jobs.sort_by_key(|job| {
        let is_short = !job.stories[0].is_in("long") && job.name != SHARED;
        (job.needs_idle_host(), is_short, hasher.hash_one(&job.name))
    });
    jobs
}

impl<'a> Job<'a> {
    fn needs_idle_host(&self) -> bool {
        self.stories.iter().any(|story| story.needs_idle_host())
    }

    fn start(
        self,
        program: &TestProgram,
        variables: &[(&str, &str)],
        home: &Path,
    ) -> Result<Running<'a>> {
        // workflows cannot upload a name with a colon
        let directory = home.join(self.name.replace("::", "."));
        if directory.exists() {
            fs::remove_dir_all(&directory)?;
        }
        fs::create_dir(&directory)?;
        let mut command = Command::new("bash");
        command
            .args(["-c", TIMED])
            .args([OUTPUT, evidence::PROCESSOR_TIME].map(|file| directory.join(file)))
            .arg(&program.path)
            .arg("--exact")
            .args(self.stories.iter().map(ToString::to_string))
            .current_dir(&program.directory)
            .env(evidence::DIRECTORY, &directory)
            .envs(variables.iter().copied())
            .stdin(Stdio::null());
        Ok(Running {
            job: self,
            process: command.spawn().context("running bash")?,
            start: Instant::now(),
            directory,
        })
    }
}

fn processor_time(directory: &Path) -> f32 {
    let lines = fs::read_to_string(directory.join(evidence::PROCESSOR_TIME)).unwrap_or_default();
    lines.lines().flat_map(str::parse::<f32>).sum()
}

/// Prints the beginning of the output, and writes each journal as text.
fn print_failure(directory: &Path) -> Result<()> {
    let output = fs::read(directory.join(OUTPUT))?;
    println!("{:.PRINTED_CHARACTERS$}", String::from_utf8_lossy(&output));
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        if path.extension().is_some_and(|it| it == evidence::JOURNAL) {
            let mut journalctl = Command::new("journalctl");
            journalctl.args(["--output=short-iso-precise", "--directory"]);
            let text = File::create(path.with_extension("log"))?;
            if journalctl.arg(&path).stdout(text).status()?.success() {
                fs::remove_dir_all(path)?;
            }
        }
    }
    println!("The output and the journals are in {}", directory.display());
    Ok(())
}

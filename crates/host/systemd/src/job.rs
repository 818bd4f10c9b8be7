//! Jobs: the operations that systemd queues when it is asked to start or stop a unit.

use std::collections::HashMap;
use std::fmt;
use std::time::SystemTime;

use tokio::sync::oneshot;

/// A queued job.
#[derive(Debug)]
pub struct Job {
    result: oneshot::Receiver<JobResult>,
    /// A time before all journal entries of the job.
    pub(crate) requested_at: SystemTime,
}

/// The result of a job, as the signal `JobRemoved` reports it (org.freedesktop.systemd1(5)).
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum JobResult {
    /// The job succeeded.
    Done,
    /// A conflicting job replaced this one.
    Canceled,
    /// A condition of the unit did not hold, so the job did nothing.
    Skipped,
    /// The job failed; the reason is systemd's result, such as `failed`, `timeout` or `dependency`,
    /// or an explanation of it.
    Failed(String),
    /// The connection to systemd was lost before the job ended. Its result is unknown.
    Lost,
}

impl Job {
    /// Creates a job and the sender that ends it.
    pub fn new() -> (oneshot::Sender<JobResult>, Job) {
        let (sender, result) = oneshot::channel();
        let requested_at = SystemTime::now();
        (
            sender,
            Job {
                result,
                requested_at,
            },
        )
    }

    /// Creates a job that has already ended.
    pub fn ended(result: JobResult) -> Job {
        let (sender, job) = Job::new();
        // cannot fail: `job` holds the receiver
        let _ = sender.send(result);
        job
    }

    /// Sets the time from which on the journal explains the job.
    #[must_use]
    pub fn requested_at(self, requested_at: SystemTime) -> Job {
        Job {
            requested_at,
            ..self
        }
    }

    /// Waits for the end of the job.
    pub async fn result(self) -> JobResult {
        self.result.await.unwrap_or(JobResult::Lost)
    }
}

impl JobResult {
    /// Parses the result in a `JobRemoved` signal.
    pub(crate) fn parse(result: &str) -> JobResult {
        match result {
            "done" => JobResult::Done,
            "canceled" => JobResult::Canceled,
            // the ending of the unit names the assertion
            "skipped" | "assert" => JobResult::Skipped,
            reason => JobResult::Failed(reason.to_owned()),
        }
    }
}

impl fmt::Display for JobResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            JobResult::Done => "done",
            JobResult::Canceled => "canceled",
            JobResult::Skipped => "skipped",
            JobResult::Failed(reason) => reason,
            JobResult::Lost => "lost",
        })
    }
}

/// The jobs that callers wait for, by object path.
///
/// The signal that a job has ended may arrive before the reply that names the job. While calls are
/// pending, the results of jobs are therefore kept.
#[derive(Debug, Default)]
pub(crate) struct PendingJobs {
    open_calls: usize,
    /// How often signals were lost.
    losses: u64,
    /// systemd returns the same job to every caller that asks for it while it is queued.
    waiters: HashMap<String, Vec<oneshot::Sender<JobResult>>>,
    ended_before_reply: HashMap<String, JobResult>,
}

/// A call whose reply is still to come.
#[derive(Debug, Clone, Copy)]
pub(crate) struct OpenCall {
    /// How often signals were lost before it.
    losses: u64,
}

impl PendingJobs {
    /// Notes that a call was made whose reply names a job.
    pub(crate) fn call_opened(&mut self) -> OpenCall {
        self.open_calls += 1;
        OpenCall {
            losses: self.losses,
        }
    }

    /// Notes the reply of that call: the path of the job, or none if the call failed. Returns the job,
    /// unless its result cannot be known.
    pub(crate) fn call_closed(&mut self, call: OpenCall, path: Option<&str>) -> Option<Job> {
        self.open_calls -= 1;
        // the end of the job may be among the lost signals
        let path = path.filter(|_| call.losses == self.losses);
        let job = path.map(|path| self.wait_for(path));
        if self.open_calls == 0 {
            self.ended_before_reply.clear();
        }
        job
    }

    /// Passes the result of a job on to its callers.
    pub(crate) fn ended(&mut self, path: &str, result: JobResult) {
        for waiter in self.waiters.remove(path).unwrap_or_default() {
            // the caller may have dropped the job
            let _ = waiter.send(result.clone());
        }
        // the reply to a pending call may name the same job
        if self.open_calls > 0 {
            self.ended_before_reply.insert(path.to_owned(), result);
        }
    }

    /// Ends all jobs as [`JobResult::Lost`], because signals were lost.
    pub(crate) fn lose_all(&mut self) {
        self.losses += 1;
        self.waiters.clear();
        self.ended_before_reply.clear();
    }

    fn wait_for(&mut self, path: &str) -> Job {
        if let Some(result) = self.ended_before_reply.get(path) {
            return Job::ended(result.clone());
        }
        let (sender, job) = Job::new();
        let waiters = self.waiters.entry(path.to_owned()).or_default();
        waiters.push(sender);
        job
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[tokio::test]
    async fn job_may_end_before_the_reply_that_names_it() {
        let mut jobs = PendingJobs::default();
        let call = jobs.call_opened();
        jobs.ended("/job/1", JobResult::Done);
        let job = jobs.call_closed(call, Some("/job/1")).unwrap();
        assert_eq!(job.result().await, JobResult::Done);
        assert!(jobs.ended_before_reply.is_empty());
    }

    #[tokio::test]
    async fn every_caller_of_the_same_job_gets_its_result() {
        let mut jobs = PendingJobs::default();
        let (one, other) = (jobs.call_opened(), jobs.call_opened());
        let first = jobs.call_closed(one, Some("/job/1")).unwrap();
        let second = jobs.call_closed(other, Some("/job/1")).unwrap();
        jobs.ended("/job/1", JobResult::Done);
        assert_eq!(first.result().await, JobResult::Done);
        assert_eq!(second.result().await, JobResult::Done);

        // the same if the job ends between the replies
        let (one, other) = (jobs.call_opened(), jobs.call_opened());
        let first = jobs.call_closed(one, Some("/job/3")).unwrap();
        jobs.ended("/job/3", JobResult::Done);
        let second = jobs.call_closed(other, Some("/job/3")).unwrap();
        assert_eq!(first.result().await, JobResult::Done);
        assert_eq!(second.result().await, JobResult::Done);

        // or before either reply
        let (one, other) = (jobs.call_opened(), jobs.call_opened());
        jobs.ended("/job/2", JobResult::Done);
        let first = jobs.call_closed(one, Some("/job/2")).unwrap();
        let second = jobs.call_closed(other, Some("/job/2")).unwrap();
        assert_eq!(first.result().await, JobResult::Done);
        assert_eq!(second.result().await, JobResult::Done);
        assert!(jobs.ended_before_reply.is_empty());
    }

    #[tokio::test]
    async fn results_of_other_clients_jobs_are_not_kept() {
        let mut jobs = PendingJobs::default();
        jobs.ended("/job/1", JobResult::Done);
        assert!(jobs.ended_before_reply.is_empty());
        let call = jobs.call_opened();
        jobs.ended("/job/2", JobResult::Done);
        assert!(jobs.call_closed(call, None).is_none());
        assert!(jobs.ended_before_reply.is_empty());
    }

    #[tokio::test]
    async fn job_is_lost_when_signals_are_lost() {
        let mut jobs = PendingJobs::default();
        let call = jobs.call_opened();
        let job = jobs.call_closed(call, Some("/job/1")).unwrap();
        let crossing = jobs.call_opened();
        jobs.lose_all();
        assert_eq!(job.result().await, JobResult::Lost);
        assert!(jobs.call_closed(crossing, Some("/job/2")).is_none());
    }

    #[test]
    fn result_is_printed_as_systemd_names_it() {
        assert_eq!(JobResult::parse("dependency").to_string(), "dependency");
        assert_eq!(JobResult::parse("done"), JobResult::Done);
    }
}

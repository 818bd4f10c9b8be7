//! Starts a thread for each role, so that the kernel and the allocator can attribute what it uses.

use std::sync::mpsc::channel;
use std::thread;

use tokio::runtime::{Builder, Handle};

use crate::memory;
use crate::role::Role;

/// Starts a role's thread. Returns a handle to its runtime.
pub(crate) fn start_thread(role: Role) -> Handle {
    let (handle_sender, handle_receiver) = channel();
    let run = move || {
        memory::set_thread_role(role);
        let runtime = Builder::new_current_thread().enable_all().build();
        let runtime = runtime.expect("a runtime");
        handle_sender
            .send(runtime.handle().clone())
            .expect("the receiver waits");
        runtime.block_on(std::future::pending::<()>());
    };
    let thread = thread::Builder::new().name(role.name().to_owned());
    thread.spawn(run).expect("a thread");
    handle_receiver.recv().expect("a runtime")
}

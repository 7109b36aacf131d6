//! Process-wide settings: the open file limit, the limits derived from it and from the available
//! memory, and allocator tuning.

use std::os::unix::process::CommandExt as _;
use std::process::Command;

use holdfast_net::server::Limits;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::start::machine::memory;

/// With less memory, requests within the limits can get the process killed.
const MIN_MEMORY_MIB: u64 = 192;
const BYTES_PER_ARENA: u64 = 256 << 20;

/// Prepares the process of a server, before it creates any pool.
pub(crate) fn prepare() -> anyhow::Result<()> {
    let memory_bytes = memory::available_bytes();
    if memory_bytes > 0 {
        let mib = memory_bytes >> 20;
        anyhow::ensure!(
            mib >= MIN_MEMORY_MIB,
            "this process may use only {mib} MiB of memory, and needs at least {MIN_MEMORY_MIB} MiB: raise the \
             limit of its container or systemd unit"
        );
        holdfast_types::memory::set_available(memory_bytes);
    }
    raise_file_limit();
    raise_trim_threshold();
    Ok(())
}

/// If the process has less than 2 GiB of memory, restarts it (with `exec`) so that glibc's
/// allocator uses fewer arenas. Must be called before the process has done anything else.
///
/// glibc keeps freed memory in up to eight arenas for each core, and reuses it only within an
/// arena. That doubled the peak memory of `serve` on two cores. Safe code can set the number of
/// arenas only through an environment variable, which glibc reads when the process starts.
pub(crate) fn limit_arenas() {
    const ARENAS: &str = "MALLOC_ARENA_MAX";
    // Prevents an endless loop of restarts. `ARENAS` can't do that, because glibc removes it from
    // the environment of a program with file capabilities.
    const RESTARTED: &str = "_HOLDFAST_RESTARTED";
    let memory_bytes = memory::available_bytes();
    let is_set = |name| std::env::var_os(name).is_some();
    if !(1..2 << 30).contains(&memory_bytes) || is_set(ARENAS) || is_set(RESTARTED) {
        return;
    }
    let mut arguments = std::env::args_os();
    let (Ok(program), Some(name)) = (std::env::current_exe(), arguments.next()) else {
        return;
    };
    // A program that was started through the dynamic loader can't find its own file.
    if program
        .file_name()
        .is_some_and(|it| it.as_encoded_bytes().starts_with(b"ld-"))
    {
        return;
    }
    let arenas = (memory_bytes / BYTES_PER_ARENA).max(1);
    let error = Command::new(program)
        .arg0(name)
        .args(arguments)
        .env(ARENAS, arenas.to_string())
        .env(RESTARTED, "1")
        .exec();
    eprintln!("holdfast: warning: can't restart to save memory ({error}): set {ARENAS}={arenas}");
}

/// Raises the open file limit to the system's maximum. A request at 4+2 holds up to seven files,
/// and many systems default to 1024.
pub(crate) fn raise_file_limit() {
    let limit = getrlimit(Resource::Nofile);
    let wanted = limit.maximum;
    if limit.current == wanted {
        return;
    }
    let raised = Rlimit {
        current: wanted,
        maximum: wanted,
    };
    if let Err(error) = setrlimit(Resource::Nofile, raised) {
        tracing::warn!(
            "can't raise the limit of open files from {}: {error}",
            limit.current.unwrap_or(u64::MAX)
        );
    }
}

/// Makes glibc keep freed socket read buffers instead of returning them to the kernel. Faulting
/// them in again costs 9% of a large PUT. glibc shrinks a heap only when its free space exceeds
/// twice the largest mapped block freed so far, so this allocates and frees one block of 4 MiB. See
/// `mallopt(3)`.
fn raise_trim_threshold() {
    drop(std::hint::black_box(Vec::<u8>::with_capacity(4 << 20)));
}

/// The limits of a listener of this process.
pub(crate) fn limits() -> Limits {
    limits_per_server(1)
}

/// Returns the limits for one of `parts` servers that share the process's files and memory equally.
pub(crate) fn limits_per_server(parts: u64) -> Limits {
    let files = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    Limits::for_process(files / parts, memory::available_bytes() / parts)
}

/// Returns the limits for a storage node. With little memory, a node accepts up to four times as
/// many requests as a gateway would. It can afford that, because each request holds only one block.
/// It also needs to, because gateways treat a rejected request as a drive failure.
pub(crate) fn node_limits(parts: u64) -> Limits {
    let files = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    let memory_bytes = memory::available_bytes() / parts;
    let counted_bytes = memory_bytes.max((4 * memory_bytes).min(2 << 30));
    let gateway_limits = limits_per_server(parts);
    Limits {
        buffer_bytes: gateway_limits.buffer_bytes,
        max_kept_buffers: gateway_limits.max_kept_buffers,
        ..Limits::for_process(files / parts, counted_bytes)
    }
}

/// Returns the memory budget to use if none is configured.
pub(crate) fn default_memory_budget_bytes() -> u64 {
    let files = getrlimit(Resource::Nofile).maximum.unwrap_or(u64::MAX);
    memory_budget_bytes(files, memory::available_bytes())
}

/// Returns an eighth of the memory, or up to a quarter on a small machine. A low open file limit
/// also caps the budget, because a gateway needs a connection to a node for each block that it
/// reads or writes.
fn memory_budget_bytes(files: u64, memory_bytes: u64) -> u64 {
    let default_bytes = holdfast_erasure::Config::default().memory_budget_bytes;
    let min_bytes = match memory_bytes {
        0 => default_bytes,
        known => (known / 4).clamp(16 << 20, default_bytes),
    };
    (memory_bytes / 8)
        .min(files.saturating_mul(BUDGET_BYTES_PER_FILE))
        .clamp(min_bytes, MAX_DEFAULT_BUDGET_BYTES)
}

const BUDGET_BYTES_PER_FILE: u64 = 128 << 10;
/// Enough for 2,700 uploads at once.
const MAX_DEFAULT_BUDGET_BYTES: u64 = 4 << 30;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_memory_budget_grows_with_the_machine() {
        let mib = |files, gib: u64| memory_budget_bytes(files, gib << 30) >> 20;
        assert_eq!(
            [0, 1, 4, 512].map(|gib| mib(u64::MAX, gib)),
            [256, 256, 512, 4096]
        );
        assert_eq!(mib(4096, 64), 512);
        assert_eq!(memory_budget_bytes(u64::MAX, 256 << 20), 64 << 20);
    }

    #[test]
    fn the_file_limit_is_raised_to_the_hard_limit() {
        raise_file_limit();
        let limit = getrlimit(Resource::Nofile);
        assert_eq!(limit.current, limit.maximum);
    }
}

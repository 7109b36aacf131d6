//! The process itself: how many files it may have open, the limits that follow from them and from its memory, and what
//! its allocator keeps.

use holdfast_net::server::Limits;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use super::machine_memory;

/// With less, requests within the limits can get a process killed.
const MIN_MEMORY_MIB: u64 = 192;

/// Prepares the process of a server, before it creates any pool.
pub(crate) fn prepare() -> anyhow::Result<()> {
    let memory_bytes = machine_memory::available_bytes();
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

/// Raises the number of files that may be open to what the system allows. A request at 4+2 has up
/// to seven open, and many systems begin with 1024.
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

/// Makes glibc keep the read buffers of sockets when they are freed, instead of faulting them in again: 9 % of a large
/// PUT. It trims a heap above twice the largest mapped block that was freed so far; see `mallopt(3)`.
fn raise_trim_threshold() {
    drop(std::hint::black_box(Vec::<u8>::with_capacity(4 << 20)));
}

/// The limits of a listener of this process.
pub(crate) fn limits() -> Limits {
    limits_of_part(1)
}

/// The same for one of `parts` servers that share the process's files and memory equally.
pub(crate) fn limits_of_part(parts: u64) -> Limits {
    let files = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    Limits::for_process(files / parts, machine_memory::available_bytes() / parts)
}

/// The same for a storage node. A request that it refuses counts as a failed drive, and holds only one block. So a
/// small node accepts up to four times as many as a gateway does.
pub(crate) fn node_limits(parts: u64) -> Limits {
    let files = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    let memory_bytes = machine_memory::available_bytes() / parts;
    let counted_bytes = memory_bytes.max((4 * memory_bytes).min(2 << 30));
    let own = limits_of_part(parts);
    Limits {
        buffer_bytes: own.buffer_bytes,
        max_kept_buffers: own.max_kept_buffers,
        ..Limits::for_process(files / parts, counted_bytes)
    }
}

/// The memory budget where none is configured.
pub(crate) fn default_memory_budget_bytes() -> u64 {
    let files = getrlimit(Resource::Nofile).maximum.unwrap_or(u64::MAX);
    memory_budget_bytes(files, machine_memory::available_bytes())
}

/// An eighth of the memory, or up to a quarter of a small one. A gateway has a connection to a node for each block that it reads or writes, so few open
/// files limit it too.
fn memory_budget_bytes(files: u64, memory_bytes: u64) -> u64 {
    let usual = holdfast_erasure::Config::default().memory_budget_bytes;
    let least = match memory_bytes {
        0 => usual,
        known => (known / 4).clamp(16 << 20, usual),
    };
    (memory_bytes / 8)
        .min(files.saturating_mul(BUDGET_BYTES_PER_FILE))
        .clamp(least, MAX_DEFAULT_BUDGET_BYTES)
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
    fn the_file_limit_is_what_the_system_allows() {
        raise_file_limit();
        let limit = getrlimit(Resource::Nofile);
        assert_eq!(limit.current, limit.maximum);
    }
}

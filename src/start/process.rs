//! The process itself: how many files it may have open, and what its allocator keeps.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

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
            "the limit of open files stays at {:?}: {error}",
            limit.current
        );
    }
}

/// Makes glibc keep the read buffers of sockets when they are freed, instead of faulting them in again: 9 % of a large
/// PUT. It trims a heap above twice the largest mapped block that was freed so far; see `mallopt(3)`.
pub(crate) fn raise_trim_threshold() {
    drop(std::hint::black_box(Vec::<u8>::with_capacity(4 << 20)));
}

/// How many files may be open.
pub(crate) fn file_limit() -> u64 {
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_limit_is_what_the_system_allows() {
        raise_file_limit();
        let limit = getrlimit(Resource::Nofile);
        assert_eq!(limit.current, limit.maximum);
    }
}

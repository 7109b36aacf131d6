//! Gives a process its own adjustable clock, by preloading the library built from `clock.c`.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;

const SOURCE: &str = "tests/support/clock.c";

/// The compiled library. It must outlive the processes that load it.
#[derive(Debug)]
pub struct ClockLibrary(TempDir);

impl ClockLibrary {
    /// Compiles it into a folder that PostgreSQL's user can read too.
    pub fn build() -> Self {
        let library = Self(TempDir::new().expect("a folder can be made"));
        let compiled = Command::new("cc")
            .args(["-shared", "-fPIC", "-O2", "-o"])
            .arg(library.path())
            .arg(crate::root().join(SOURCE))
            .status();
        assert!(compiled.is_ok_and(|it| it.success()), "{SOURCE} compiles");
        for path in [library.0.path(), &library.path()] {
            fs::set_permissions(path, Permissions::from_mode(0o755)).expect("it is ours");
        }
        library
    }

    fn path(&self) -> PathBuf {
        self.0.path().join("clock.so")
    }
}

/// An adjustable clock for the processes that are started with its
/// [`environment`](Self::environment).
#[derive(Debug, Clone)]
pub struct FakeClock {
    library: PathBuf,
    /// A symbolic link whose target is the clock's offset in seconds.
    link: PathBuf,
}

impl FakeClock {
    /// Creates a clock without an offset. The offset is stored at the new path `link`.
    pub fn new(library: &ClockLibrary, link: PathBuf) -> Self {
        let library = library.path();
        let clock = Self { library, link };
        clock.shift_minutes(0);
        clock
    }

    /// Sets the clock to the true time plus `minutes`.
    pub fn shift_minutes(&self, minutes: i64) {
        let new = self.link.with_extension("new");
        symlink((60 * minutes).to_string(), &new).expect("a link can be made");
        fs::rename(new, &self.link).expect("a link can be replaced");
    }

    /// The variables that give a process this clock.
    pub fn environment(&self) -> [(&'static str, String); 2] {
        let text = |path: &Path| path.display().to_string();
        [
            ("LD_PRELOAD", text(&self.library)),
            ("HOLDFAST_TEST_CLOCK", text(&self.link)),
        ]
    }
}

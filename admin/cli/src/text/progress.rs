//! Progress of a long command, on standard error.
//!
//! A terminal gets a bar with the rate and the time left, which is erased at the end. A pipe or a
//! log gets a plain line every ten seconds. With `--json` nothing is shown. A thread does the
//! drawing, so the display keeps moving while the command blocks.

use std::fs::File;
use std::io::{self, Seek as _, Write as _};
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::JoinHandle;
use std::time::Duration;

use indicatif::{HumanBytes, HumanCount, HumanDuration, ProgressBar, ProgressStyle};
use parking_lot::Mutex;

/// The progress of a command.
#[derive(Debug, Clone, Default)]
pub struct Position {
    /// The current step. The bar and its rate start again when this changes.
    pub step: String,
    pub done: u64,
    /// The total amount of work, or 0 if unknown.
    pub total: u64,
    pub unit: Unit,
    /// Text shown after the figures.
    pub note: String,
}

/// The unit of `done` and `total`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Unit {
    #[default]
    Items,
    Bytes,
    /// Only the ratio of `done` to `total` is meaningful, so no rate is shown.
    Fraction,
}

impl Position {
    pub fn new(step: impl Into<String>, done: u64, total: u64) -> Self {
        Self {
            step: step.into(),
            done,
            total,
            ..Self::default()
        }
    }

    pub fn bytes(step: impl Into<String>, done: u64, total: u64) -> Self {
        Self {
            unit: Unit::Bytes,
            ..Self::new(step, done, total)
        }
    }
}

/// Shows progress until it is stopped or dropped. Stop it before printing anything else.
pub struct Progress {
    source: Arc<Mutex<Source>>,
    drawer: Mutex<Option<(mpsc::Sender<()>, JoinHandle<()>)>>,
}

type Source = Box<dyn FnMut() -> Position + Send>;

impl Progress {
    /// Shows `step` and the elapsed time, until [`Self::set`] gives figures.
    pub fn start(json: bool, step: &'static str) -> Self {
        Self::poll(json, move || Position::new(step, 0, 0))
    }

    /// Calls `source` for the position before each redraw.
    pub fn poll(json: bool, source: impl FnMut() -> Position + Send + 'static) -> Self {
        let source = Arc::new(Mutex::new(Box::new(source) as Source));
        let drawer = (!json).then(|| {
            let (stop, stopped) = mpsc::channel();
            let source = Arc::clone(&source);
            (stop, std::thread::spawn(move || draw(&source, &stopped)))
        });
        Self {
            source,
            drawer: Mutex::new(drawer),
        }
    }

    /// Follows the offset of `file` while the caller reads it.
    pub fn of_file(json: bool, step: &'static str, file: &File) -> io::Result<Self> {
        // A duplicate descriptor shares the offset. A pipe has neither offset nor length.
        let (mut file, len) = (file.try_clone()?, file.metadata()?.len());
        Ok(Self::poll(json, move || {
            match file.stream_position().unwrap_or(0) {
                offset if len > 0 && offset >= len => Position::new("finishing", 0, 0),
                offset => Position::bytes(step, offset, len),
            }
        }))
    }

    pub fn set(&self, position: Position) {
        *self.source.lock() = Box::new(move || position.clone());
    }

    /// Stops the display, and returns once the bar is erased.
    pub fn stop(&self) {
        let mut drawer = self.drawer.lock();
        if let Some((stop, thread)) = drawer.take() {
            drop(stop);
            // A failed display must not fail the command.
            let _ = thread.join();
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.stop();
    }
}

/// Redraws the progress at regular intervals, until the sender of `stopped` is dropped.
fn draw(source: &Mutex<Source>, stopped: &mpsc::Receiver<()>) {
    // indicatif hides the bar unless standard error is a terminal, and still measures the rate.
    let bar = ProgressBar::no_length();
    let (mut step, mut redraws) = (None, 0_u64);
    while stopped.recv_timeout(REDRAW_EVERY) == Err(RecvTimeoutError::Timeout) {
        let position = source.lock()();
        let is_new_step = step.as_ref() != Some(&position.step);
        bar.set_style(style(&position));
        bar.set_prefix(position.step.clone());
        bar.update(|state| {
            state.set_len(position.total);
            state.set_pos(position.done);
        });
        if is_new_step {
            // Reset the rate, because work done before the first sample of this step would inflate
            // it.
            bar.reset_eta();
            step = Some(position.step.clone());
        }
        let figures = figures(&position, bar.per_sec(), bar.elapsed());
        redraws += 1;
        if !bar.is_hidden() {
            bar.set_message(figures);
        } else if redraws % REDRAWS_PER_LINE == 0 {
            let _ = writeln!(io::stderr(), "{}: {figures}", position.step);
        }
    }
    bar.finish_and_clear();
}

fn style(position: &Position) -> ProgressStyle {
    let template = match position.total {
        0 => "{prefix}: {msg}",
        _ => "{prefix} [{bar:20}] {msg}",
    };
    let style = ProgressStyle::with_template(template).expect("both templates are valid");
    style.progress_chars("#-")
}

/// Formats the figures, such as `25 %, 50/s, 3m left`. Unknown figures are left out.
fn figures(position: &Position, per_second: f64, elapsed: Duration) -> String {
    let Position {
        done, total, unit, ..
    } = *position;
    let amount = |amount: u64| match unit {
        Unit::Bytes => HumanBytes(amount).to_string(),
        Unit::Items | Unit::Fraction => HumanCount(amount).to_string(),
    };
    let mut parts = vec![match (done, total) {
        (0, 0) => format!("{:#} elapsed", HumanDuration(elapsed)),
        (_, 0) => format!("{} done", amount(done)),
        _ => format!(
            "{} %",
            u128::from(done.min(total)) * 100 / u128::from(total)
        ),
    }];
    if unit != Unit::Fraction && per_second >= 0.5 {
        parts.push(format!("{}/s", amount(per_second.round() as u64)));
    }
    // A stalled step has a rate near zero, which gives no useful forecast.
    let left = Duration::try_from_secs_f64(total.saturating_sub(done) as f64 / per_second);
    if let Some(left) = left
        .ok()
        .filter(|left| done < total && *left < LONGEST_FORECAST)
    {
        parts.push(format!("{:#} left", HumanDuration(left)));
    }
    if !position.note.is_empty() {
        parts.push(position.note.clone());
    }
    parts.join(", ")
}

/// Interval between redraws. It is also the delay before the first bar, so a quick command shows
/// none.
pub const REDRAW_EVERY: Duration = Duration::from_millis(500);

/// Number of redraw intervals between two plain lines, which makes ten seconds.
const REDRAWS_PER_LINE: u64 = 20;

const LONGEST_FORECAST: Duration = Duration::from_secs(365 * 24 * 3600);

#[cfg(test)]
mod tests {
    use std::io::Read as _;

    use super::*;

    #[test]
    fn only_known_figures_are_shown() {
        let shown = |position, rate| figures(&position, rate, Duration::from_secs(12));
        let items = |done, total| Position::new("step", done, total);
        assert_eq!(shown(items(0, 0), 0.0), "12s elapsed");
        assert_eq!(shown(items(1500, 0), 100.0), "1,500 done, 100/s");
        assert_eq!(shown(items(5000, 20_000), 50.0), "25 %, 50/s, 5m left");
        assert_eq!(shown(items(50, 200), f64::NAN), "25 %");
        assert_eq!(shown(items(50, 200), 0.0), "25 %");
        assert_eq!(shown(items(50, 200), 1e-9), "25 %", "stalled");
        assert_eq!(
            shown(items(300, 200), 7.0),
            "100 %, 7/s",
            "more than counted"
        );
        let bytes = Position::bytes("step", 1 << 20, 11 << 20);
        assert_eq!(shown(bytes, 1_048_576.0), "9 %, 1.00 MiB/s, 10s left");
        let fraction = Position {
            unit: Unit::Fraction,
            note: "3 failed".to_owned(),
            ..items(500, 1000)
        };
        assert_eq!(shown(fraction, 100.0), "50 %, 5s left, 3 failed");
    }

    #[test]
    fn a_file_is_followed_without_disturbing_its_reader() {
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(b"0123456789").unwrap();
        file.rewind().unwrap();
        let progress = Progress::of_file(true, "reading", &file).unwrap();
        file.read_exact(&mut [0; 4]).unwrap();
        let position = progress.source.lock()();
        assert_eq!((position.done, position.total), (4, 10));
        assert_eq!(io::read_to_string(file).unwrap(), "456789");
        assert_eq!(progress.source.lock()().step, "finishing");
    }
}

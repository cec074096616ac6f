//! Shows the progress of a build or a transfer: in one line of a terminal, or as lines of a log.

use std::io::IsTerminal;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use swarmlet_core::model::printable;

use crate::waiting::Wait;

/// Interval between two lines about a transfer in a log.
const LOG_EVERY: Duration = Duration::from_secs(5);

/// The progress of one image. A terminal's line vanishes with the last clone.
#[derive(Clone)]
pub(super) enum Meter {
    Terminal(ProgressBar),
    Log {
        image: String,
        /// The time of the last line about a state.
        last: Arc<Mutex<Instant>>,
        _wait: Arc<Wait>,
    },
    Quiet,
}

impl Meter {
    pub(super) fn new(image: &str) -> Self {
        if !std::io::stderr().is_terminal() {
            return Self::Log {
                image: image.to_owned(),
                last: Arc::new(Mutex::new(Instant::now())),
                _wait: Arc::new(Wait::open(format!(
                    "the build or transfer of image {image}"
                ))),
            };
        }
        let style = ProgressStyle::with_template("Image    {prefix}  {elapsed}  {wide_msg}");
        let bar = ProgressBar::new_spinner()
            .with_style(style.unwrap_or_else(|_| ProgressStyle::default_spinner()))
            .with_prefix(printable(image).to_string())
            .with_finish(ProgressFinish::AndClear);
        bar.enable_steady_tick(Duration::from_millis(250));
        Self::Terminal(bar)
    }

    /// Shows a line of a build.
    pub(super) fn line(&self, text: &str) {
        match self {
            Self::Terminal(bar) if text == swarmlet_builder::NO_CACHE_EXPORT => bar.println(text),
            Self::Terminal(bar) => bar.set_message(printable(text).to_string()),
            Self::Log { image, .. } => eprintln!("{image} | {text}"),
            Self::Quiet => {}
        }
    }

    /// Shows a state that changes many times a second.
    pub(super) fn state(&self, text: &str) {
        if let Self::Log { last, .. } = self {
            let mut last = last.lock().unwrap_or_else(PoisonError::into_inner);
            if last.elapsed() < LOG_EVERY {
                return;
            }
            *last = Instant::now();
        }
        self.line(text);
    }
}

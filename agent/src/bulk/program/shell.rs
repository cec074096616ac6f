//! Starts a command so that a failed part of a pipe fails it.

/// Runs `$1`, after a line with its process ID and whether pipes are checked.
///
/// Debian's `sh` is dash, which long had no `pipefail`. bash takes its place only for a command with `|`, and then
/// behaves like it: no brace expansion, and the same `echo`.
const LAUNCHER: &str = r#"
if (set -o pipefail) 2>/dev/null; then echo $$ checked; exec sh -o pipefail -c "$1"; fi
case $1 in *\|*) if command -v bash >/dev/null; then
    echo $$ checked
    exec bash --posix +B -o pipefail -c \
        'echo() { if [ "${1-}" = -n ]; then shift; printf %b "$*"; else printf "%b\n" "$*"; fi; }; '"$1" sh
fi esac
echo $$ unchecked; exec sh -c "$1"
"#;

/// Programs that give an argument to a new shell, which does not inherit `pipefail`.
const SHELLS: [&str; 6] = ["ash", "bash", "dash", "runuser", "sh", "su"];

/// The shell that runs a command.
#[derive(Clone, Copy)]
pub(super) struct Shell {
    /// As the container sees it.
    pub(super) pid: u32,
    checks_pipes: bool,
}

pub(super) fn words(command: &str) -> Vec<String> {
    ["sh", "-c", LAUNCHER, "sh", command]
        .map(str::to_owned)
        .into()
}

impl Shell {
    /// Reads the first line of the output.
    pub(super) fn parse(line: &[u8]) -> Option<Self> {
        let (pid, pipes) = str::from_utf8(line).ok()?.trim().split_once(' ')?;
        Some(Self {
            // `kill` gives 0 and -1 other meanings.
            pid: pid.parse().ok().filter(|pid| *pid > 1)?,
            checks_pipes: pipes == "checked",
        })
    }

    /// Whether the command seems to have a pipe that fails only with its last part.
    pub(super) fn hides_failures(self, command: &str) -> bool {
        let mut words = command.split([' ', '\n', '\t', '/', ';', '(']);
        let is_nested = words.any(|word| SHELLS.contains(&word));
        let is_substituted = command.contains("$(") || command.contains('`');
        let (text, mut quote) = (command.replace("||", ""), None);
        let mut letters = text.chars();
        while let Some(letter) = letters.next() {
            let mut is_hidden = false;
            match (letter, quote) {
                ('\\', None | Some('"')) => _ = letters.next(),
                ('\'' | '"', None) => quote = Some(letter),
                ('|', None) => is_hidden = !self.checks_pipes,
                ('|', Some(_)) => is_hidden = is_nested || (is_substituted && !self.checks_pipes),
                _ if quote == Some(letter) => quote = None,
                _ => {}
            }
            if is_hidden {
                return !command.contains("pipefail");
            }
        }
        false
    }
}

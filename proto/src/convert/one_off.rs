//! Converts one-off commands.

use swarmlet_core::model::{OneOff, OneOffCommand};

use super::field::{nested, record};
use crate::v1;

record!(OneOff {
    parent,
    version,
    step
});
record!(OneOffCommand {
    image,
    entrypoint,
    args,
    env,
    user,
    workdir,
    privileged
});
nested!(OneOff, OneOffCommand);

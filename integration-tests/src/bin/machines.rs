//! Starts the virtual machines of `make test-machines`, and keeps them until Enter is pressed or standard
//! input ends. Meanwhile, single steps of those tests can run on them. Needs root.
//!
//! The arguments are the memory of each machine in MiB, such as `1024 512` for the test of small hosts.

use std::{env, io};

use anyhow::{Result, ensure};
use swarmlet_integration_tests::machines::{Rack, USUAL_MEMORY_MIB};

fn main() -> Result<()> {
    let sizes: Vec<u32> = env::args()
        .skip(1)
        .map(|size| size.parse())
        .collect::<Result<_, _>>()?;
    ensure!(sizes.len() <= 2, "usage: machines [MIB [MIB]]");
    let rack = Rack::start(if sizes.is_empty() {
        &USUAL_MEMORY_MIB
    } else {
        &sizes
    })?;
    let directory = rack.directory().display();
    eprintln!(
        "To run steps: make test-machines ONLY=TEST SWARMLET_MACHINES={directory} STEPS='STEP...'"
    );
    let switch = rack.switch().holder().as_raw_nonzero();
    eprintln!("To log in: nsenter --target {switch} --net {directory}/ssh machine1");
    eprintln!("Enter removes the machines.");
    io::stdin().read_line(&mut String::new())?;
    Ok(())
}

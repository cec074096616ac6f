//! The daemon's unit allows it to recreate all properties of a volume's files.

use anyhow::{Result, ensure};
use swarmlet_integration_tests::machines::{Laptop, Machine};

const ENTER: &str = "cd $(docker volume inspect --format '{{.Mountpoint}}' files)";

/// Each line needs one of the unit's permissions. A capability is an extended attribute.
const FILL: &str = "
    echo x >program; mkdir shared; mknod null c 1 3; truncate -s 1G holes; echo end >>holes
    chown -R 999:998 .
    chmod 6755 program; chmod 3770 shared
    setcap cap_net_raw=p program";

const DESCRIBE: &str = r"find . -printf '%p %y %m %U:%G %T@\n' | sort
    getcap program; cat program; tail -c 4 holes; stat -c %s holes; test $(stat -c %b holes) -lt 100";

pub(crate) fn is_restored_and_moved(laptop: &Laptop) -> Result<()> {
    let [first, second] = laptop.machines();
    let describe = |machine: Machine<'_>| machine.done(&format!("{ENTER}; {DESCRIBE}"));
    // The task must start on the first machine, and be free to follow its volume.
    laptop.done(
        "swarmlet node update --availability pause machine2
         swarmlet service create --no-resolve-image --name keeper --stop-grace-period 1s \
             --mount type=volume,source=files,target=/files busybox sleep 100000
         swarmlet node update --availability active machine2",
    )?;
    first.done(&format!("{ENTER}; {FILL}"))?;
    let expected = describe(first)?;

    laptop.done("swarmlet volume backup files files.backup")?;
    first.done(&format!("{ENTER}; rm program null holes"))?;
    laptop.done("swarmlet volume restore --yes files files.backup")?;
    let restored = describe(first)?;
    ensure!(
        restored == expected,
        "restored:\n{restored}\ninstead of:\n{expected}"
    );

    laptop.done("swarmlet volume move files machine2")?;
    let moved = describe(second)?;
    ensure!(
        moved == expected,
        "moved:\n{moved}\ninstead of:\n{expected}"
    );
    laptop.done("swarmlet service rm keeper")?;
    Ok(())
}

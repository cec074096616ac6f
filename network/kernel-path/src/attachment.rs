//! The filter that runs the program at the ingress of a device.
//!
//! It is a classic tc filter, because Linux 6.1 has no tcx. The filter keeps its program without a pin.

use std::io;
use std::os::fd::{AsRawFd, BorrowedFd};

use rustix::io::Errno;
use swarmlet_netlink::{
    CREATE, DUMP, EXCLUSIVE, Netlink, attribute, encode, number, number_attribute,
};

// linux/rtnetlink.h, pkt_sched.h and pkt_cls.h
const RTM_NEWQDISC: u16 = 36;
const RTM_NEWTFILTER: u16 = 44;
const RTM_DELTFILTER: u16 = 45;
const RTM_GETTFILTER: u16 = 46;
const TCA_KIND: u16 = 1;
const TCA_OPTIONS: u16 = 2;
const TCA_BPF_FD: u16 = 6;
const TCA_BPF_NAME: u16 = 7;
const TCA_BPF_FLAGS: u16 = 8;
const TCA_BPF_ID: u16 = 11;
const TCA_BPF_FLAG_ACT_DIRECT: u32 = 1;
const CLSACT_HANDLE: u32 = 0xffff_0000;
const CLSACT_PARENT: u32 = 0xffff_fff1;
const INGRESS: u32 = 0xffff_fff2;
const EGRESS: u32 = 0xffff_fff3;
const ETH_P_IP: u16 = 0x0800;

/// The priority and the handle. Filters with lower numbers see packets first, and those that `tc` numbers, later.
const NUMBER: u32 = crate::PORT as u32;
/// The priority and the protocol.
const INFO: u32 = NUMBER << 16 | ETH_P_IP.to_be() as u32;

/// The id of the program in the device's filter.
pub(crate) fn attached(netlink: &Netlink, device: u32) -> io::Result<Option<u32>> {
    let programs = netlink.query(
        RTM_GETTFILTER,
        DUMP,
        &header(device, 0, INGRESS, INFO),
        |body| {
            let options = attribute(body.get(20..)?, TCA_OPTIONS)?;
            let is_ours =
                number(body, 8)? == NUMBER && attribute(&body[20..], TCA_KIND)? == b"bpf\0";
            number_attribute(options, TCA_BPF_ID).filter(|_| is_ours)
        },
    )?;
    Ok(programs.first().copied())
}

/// Adds the filter, or replaces its program between two packets.
pub(crate) fn attach(netlink: &Netlink, device: u32, program: BorrowedFd<'_>) -> io::Result<()> {
    add(netlink, device, filter(device, INGRESS, INFO), program)
}

/// Runs `work` while a program gets the frames of one protocol that leave the device.
pub(crate) fn at_egress(
    netlink: &Netlink,
    (device, protocol): (u32, u16),
    program: BorrowedFd<'_>,
    work: impl FnOnce() -> io::Result<()>,
) -> io::Result<()> {
    let filter = filter(device, EGRESS, NUMBER << 16 | u32::from(protocol.to_be()));
    add(netlink, device, filter.clone(), program)?;
    work().and(netlink.command(RTM_DELTFILTER, 0, &filter))
}

fn add(netlink: &Netlink, device: u32, filter: Vec<u8>, program: BorrowedFd<'_>) -> io::Result<()> {
    let qdisc = [
        header(device, CLSACT_HANDLE, CLSACT_PARENT, 0),
        encode(TCA_KIND, b"clsact\0"),
    ];
    match netlink.command(RTM_NEWQDISC, CREATE | EXCLUSIVE, &qdisc.concat()) {
        // An `ingress` qdisc of another program takes the filter as well.
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
        result => result?,
    }
    let options = [
        encode(TCA_BPF_FD, &program.as_raw_fd().to_ne_bytes()),
        encode(TCA_BPF_NAME, b"swarmlet\0"),
        encode(TCA_BPF_FLAGS, &TCA_BPF_FLAG_ACT_DIRECT.to_ne_bytes()),
    ];
    let request = [filter, encode(TCA_OPTIONS, &options.concat())];
    netlink.command(RTM_NEWTFILTER, CREATE, &request.concat())
}

/// Leaves the qdisc, which other programs may use.
pub(crate) fn detach(netlink: &Netlink, device: u32) -> io::Result<()> {
    netlink.command(RTM_DELTFILTER, 0, &filter(device, INGRESS, INFO))
}

/// Whether the device has been deleted since it was listed.
pub(crate) fn is_gone(error: &io::Error) -> bool {
    error.raw_os_error() == Some(Errno::NODEV.raw_os_error())
}

fn filter(device: u32, parent: u32, info: u32) -> Vec<u8> {
    [
        header(device, NUMBER, parent, info),
        encode(TCA_KIND, b"bpf\0"),
    ]
    .concat()
}

/// `struct tcmsg`
fn header(device: u32, handle: u32, parent: u32, info: u32) -> Vec<u8> {
    [0, device, handle, parent, info]
        .map(u32::to_ne_bytes)
        .concat()
}

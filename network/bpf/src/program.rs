//! The program that the kernel runs when it looks for the socket of a new connection or of a
//! datagram.
//!
//! ```text
//! range = ranges[destination]                         none, or an address of this host: pass
//! ranges[source] must be `range`                      else drop; any range may ask for credentials
//! open[destination, port or all, protocol] must exist else drop UDP; TCP gets the socket for unlisted ports
//! socket = sockets[protocol]                          none: drop
//! assign(socket)
//! ```
//!
//! "Pass" continues the normal search for a socket; "drop" ends it without one.

use std::net::Ipv4Addr;
use std::os::fd::RawFd;

use crate::address::{CREDENTIALS, Open, Protocol, Range};

/// The value of this host's own addresses in the map of ranges. The value of a network is the
/// first address of its range.
pub(crate) const THIS_HOST: [u8; 4] = [0; 4];

/// An instruction as the kernel reads it.
type Instruction = [u8; 8];

/// A place in the program to which others jump.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Label {
    Port,
    Take,
    Look,
    Pass,
    Drop,
}

/// Registers have their roles from the kernel: 0 is the result of a call, 1 to 5 are its arguments
/// and are lost in it, 6 to 9 are kept, and 10 is the end of the stack.
type Register = u8;

const STACK: Register = 10;

// Fields of `struct bpf_sk_lookup` in linux/bpf.h.
const FAMILY: i16 = 8;
const PROTOCOL: i16 = 12;
const REMOTE_ADDRESS: i16 = 16;
const LOCAL_ADDRESS: i16 = 40;
const LOCAL_PORT: i16 = 60;

const AF_INET: i32 = 2;
const IPPROTO_TCP: u8 = 6;
const IPPROTO_UDP: u8 = 17;

// Functions of the kernel.
const MAP_LOOKUP_ELEM: i32 = 1;
const SK_RELEASE: i32 = 86;
const SK_ASSIGN: i32 = 124;
/// The socket replaces one that an earlier program has assigned.
const REPLACE: i32 = 1;

const SK_DROP: i32 = 0;
const SK_PASS: i32 = 1;

/// The length of the prefix, and the address.
pub(crate) fn range_key(range: Range) -> [u8; 8] {
    let mut key = [0; 8];
    key[..4].copy_from_slice(&u32::from(range.prefix).to_ne_bytes());
    key[4..].copy_from_slice(&range.base.octets());
    key
}

pub(crate) fn address_key(address: Ipv4Addr) -> [u8; 8] {
    range_key(Range {
        base: address,
        prefix: 32,
    })
}

/// Address, port (0: all of them) and protocol.
pub(crate) fn open_key(open: &Open) -> [u8; 8] {
    let protocol = match open.protocol {
        Protocol::Tcp => IPPROTO_TCP,
        Protocol::Udp => IPPROTO_UDP,
    };
    let mut key = [0; 8];
    key[..4].copy_from_slice(&open.address.octets());
    key[4..6].copy_from_slice(&open.port.unwrap_or(0).to_ne_bytes());
    key[6..].copy_from_slice(&u16::from(protocol).to_ne_bytes());
    key
}

/// The key of the socket for TCP ports that are not listed as open.
pub(crate) const UNLISTED_SOCKET: i32 = 2;

/// The key of a protocol's socket.
pub(crate) fn socket_key(protocol: Protocol) -> [u8; 4] {
    match protocol {
        Protocol::Tcp => 0_u32.to_ne_bytes(),
        Protocol::Udp => 1_u32.to_ne_bytes(),
    }
}

/// The program's instructions, for maps with these descriptors.
pub(crate) fn assemble(ranges: RawFd, open: RawFd, sockets: RawFd) -> Vec<Instruction> {
    let (context, destination, range, protocol) = (6, 7, 8, 9);
    let mut code = Assembler::default();
    code.copy(context, 1);
    code.load(2, context, FAMILY);
    code.jump_unless(2, AF_INET, Label::Pass);

    code.load(destination, context, LOCAL_ADDRESS);
    code.look_up_range(ranges, destination);
    code.jump_if(0, 0, Label::Pass);
    code.load(range, 0, 0);
    code.jump_if(range, 0, Label::Pass);

    code.load(2, context, REMOTE_ADDRESS);
    code.look_up_range(ranges, 2);
    code.jump_if(0, 0, Label::Drop);
    code.load(2, 0, 0);
    code.jump_if(
        range,
        i32::from_le_bytes(CREDENTIALS.ip().octets()),
        Label::Port,
    );
    code.jump_unless_equal(2, range, Label::Drop);
    code.label(Label::Port);

    code.load(protocol, context, PROTOCOL);
    code.store(-8, destination);
    code.load(2, context, LOCAL_PORT);
    code.store_half(-4, 2);
    code.store_half(-2, protocol);
    code.look_up(open, -8);
    code.jump_unless(0, 0, Label::Take);
    code.store_half_value(-4, 0);
    code.look_up(open, -8);
    code.jump_unless(0, 0, Label::Take);
    code.jump_unless(protocol, i32::from(IPPROTO_TCP), Label::Drop);
    code.store_value(-4, UNLISTED_SOCKET);
    code.jump_if(protocol, i32::from(IPPROTO_TCP), Label::Look);

    code.label(Label::Take);
    code.store_value(-4, 0);
    code.jump_if(protocol, i32::from(IPPROTO_TCP), Label::Look);
    code.store_value(-4, 1);
    code.label(Label::Look);
    code.look_up(sockets, -4);
    code.jump_if(0, 0, Label::Drop);
    let (socket, result) = (destination, range);
    code.copy(socket, 0);
    code.copy(1, context);
    code.copy(2, socket);
    code.set(3, REPLACE);
    code.call(SK_ASSIGN);
    code.copy(result, 0);
    code.copy(1, socket);
    code.call(SK_RELEASE);
    // Without this socket, a program of the host could answer for the container.
    code.jump_unless(result, 0, Label::Drop);

    code.label(Label::Pass);
    code.set(0, SK_PASS);
    code.exit();
    code.label(Label::Drop);
    code.set(0, SK_DROP);
    code.exit();
    code.finish()
}

#[derive(Default)]
struct Assembler {
    instructions: Vec<Instruction>,
    /// Instructions that need the distance to a label.
    jumps: Vec<(usize, Label)>,
    labels: Vec<(usize, Label)>,
}

/// Operation codes are in the kernel's Documentation/bpf/standardization/instruction-set.rst.
impl Assembler {
    fn add(&mut self, code: u8, to: Register, from: Register, offset: i16, value: i32) {
        let [offset_low, offset_high] = offset.to_le_bytes();
        let [a, b, c, d] = value.to_le_bytes();
        self.instructions
            .push([code, to | from << 4, offset_low, offset_high, a, b, c, d]);
    }

    fn copy(&mut self, to: Register, from: Register) {
        self.add(0xbf, to, from, 0, 0);
    }

    fn set(&mut self, to: Register, value: i32) {
        self.add(0xb7, to, 0, 0, value);
    }

    /// Loads four bytes.
    fn load(&mut self, to: Register, from: Register, offset: i16) {
        self.add(0x61, to, from, offset, 0);
    }

    fn store(&mut self, offset: i16, from: Register) {
        self.add(0x63, STACK, from, offset, 0);
    }

    fn store_half(&mut self, offset: i16, from: Register) {
        self.add(0x6b, STACK, from, offset, 0);
    }

    fn store_value(&mut self, offset: i16, value: i32) {
        self.add(0x62, STACK, 0, offset, value);
    }

    fn store_half_value(&mut self, offset: i16, value: i32) {
        self.add(0x6a, STACK, 0, offset, value);
    }

    fn call(&mut self, function: i32) {
        self.add(0x85, 0, 0, 0, function);
    }

    fn exit(&mut self) {
        self.add(0x95, 0, 0, 0, 0);
    }

    /// Register 0 becomes the address of the value of the key on the stack, or 0.
    fn look_up(&mut self, map: RawFd, key: i16) {
        // 64-bit constants take two instructions. "From 1" marks the constant as a map's descriptor.
        self.add(0x18, 1, 1, 0, map);
        self.add(0, 0, 0, 0, 0);
        self.copy(2, STACK);
        self.add(0x07, 2, 0, 0, i32::from(key));
        self.call(MAP_LOOKUP_ELEM);
    }

    fn look_up_range(&mut self, ranges: RawFd, address: Register) {
        self.store_value(-8, 32);
        self.store(-4, address);
        self.look_up(ranges, -8);
    }

    fn label(&mut self, label: Label) {
        self.labels.push((self.instructions.len(), label));
    }

    fn jump(&mut self, code: u8, left: Register, right: Register, value: i32, label: Label) {
        self.jumps.push((self.instructions.len(), label));
        self.add(code, left, right, 0, value);
    }

    fn jump_if(&mut self, register: Register, value: i32, label: Label) {
        self.jump(0x15, register, 0, value, label);
    }

    fn jump_unless(&mut self, register: Register, value: i32, label: Label) {
        self.jump(0x55, register, 0, value, label);
    }

    fn jump_unless_equal(&mut self, left: Register, right: Register, label: Label) {
        self.jump(0x5d, left, right, 0, label);
    }

    fn finish(mut self) -> Vec<Instruction> {
        for (from, label) in self.jumps {
            let to = self.labels.iter().find(|(_, found)| *found == label);
            let (to, _) = to.expect("every label is defined in `assemble`");
            // The program is short, and it only jumps forwards.
            let distance = (to - from - 1) as i16;
            self.instructions[from][2..4].copy_from_slice(&distance.to_le_bytes());
        }
        self.instructions
    }
}

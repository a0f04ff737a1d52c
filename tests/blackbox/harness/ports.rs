//! Allocates free ports that no other test gets, in this process or another.

use std::fs::{self, File};
use std::net::{Ipv4Addr, TcpListener};

use parking_lot::Mutex;

/// The lowest port to hand out. Ports are below the ephemeral range, so that no outgoing connection
/// takes the port of a stopped node. Otherwise the node could not restart, and a peer that dials
/// the node could even connect to itself.
const FIRST: u16 = 10_000;
const BLOCK_PORTS: u16 = 50;
const BLOCKS: u16 = 400;

/// Hands out ports from blocks. A locked file reserves each block until the process ends.
struct Blocks {
    locks: Vec<File>,
    unused: std::ops::Range<u16>,
}

static ALLOCATOR: Mutex<Blocks> = Mutex::new(Blocks {
    locks: Vec::new(),
    unused: 0..0,
});

/// A free port.
pub fn free() -> u16 {
    free_range(1)
}

/// The first of `count` consecutive free ports.
pub fn free_range(count: u16) -> u16 {
    ALLOCATOR.lock().take(count)
}

impl Blocks {
    fn take(&mut self, count: u16) -> u16 {
        assert!(count <= BLOCK_PORTS, "a row lies within one block");
        loop {
            if self.unused.len() < count.into() {
                self.reserve_block();
            }
            let first = self.unused.start;
            self.unused.start += count;
            if (first..first + count)
                .all(|port| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok())
            {
                return first;
            }
        }
    }

    fn reserve_block(&mut self) {
        let dir = std::env::temp_dir().join(format!(
            "quorate-test-ports-{}",
            rustix::process::getuid().as_raw()
        ));
        fs::create_dir_all(&dir).expect("a directory for the locks");
        // Start at a block that depends on the process id, to avoid the ports that the previous
        // test process has only just released.
        let start = (std::process::id() % u32::from(BLOCKS)) as u16;
        for block in (start..BLOCKS).chain(0..start) {
            let lock = File::create(dir.join(block.to_string())).expect("a lock file");
            if lock.try_lock().is_ok() {
                self.locks.push(lock);
                self.unused = FIRST + block * BLOCK_PORTS..FIRST + (block + 1) * BLOCK_PORTS;
                return;
            }
        }
        panic!("all blocks of ports are reserved");
    }
}

#[test]
fn two_port_allocators_never_return_the_same_port() {
    let mut owners = [0, 1].map(|_| Blocks {
        locks: Vec::new(),
        unused: 0..0,
    });
    let mut seen = std::collections::BTreeSet::new();
    for (turn, count) in [1, 30, 1, 40, 3].into_iter().cycle().take(20).enumerate() {
        let first = owners[turn % 2].take(count);
        assert!(
            (first..first + count).all(|port| seen.insert(port)),
            "the row at {first} overlaps another"
        );
    }
}

/// A loopback address with a [`free`] port.
pub fn free_addr() -> String {
    format!("127.0.0.1:{}", free())
}

//! Simulates hosts with network namespaces, and a router that drops and delays IP packets between
//! them. The router uses one TUN device per host, because not every kernel has `netem`.

use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::os::fd::AsRawFd as _;
use std::process::Command;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use parking_lot::Mutex;
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use rustix::ioctl::{Opcode, Updater, ioctl, opcode};
use rustix::thread::{UnshareFlags, unshare_unsafe};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

use super::runtime;

/// The index of the host that runs the test and its clients. Hosts 0 to 2 run the nodes.
pub const CLIENTS: usize = 3;
const HOSTS: usize = CLIENTS + 1;
// From `linux/if_tun.h`.
const TUNSETIFF: Opcode = opcode::write::<i32>(b'T', 202);
const IFF_TUN: u16 = 0x0001;
const IFF_NO_PI: u16 = 0x1000;

/// What happens to the packets from one host to another.
#[derive(Clone, Copy, Default)]
pub struct Link {
    pub loss_percent: u32,
    /// Each packet gets a random delay between half of this and all of it, so packets are
    /// reordered.
    pub delay: Duration,
}

/// The hosts and the links between them.
pub struct Network {
    hosts: Vec<Host>,
    links: Mutex<[[Link; HOSTS]; HOSTS]>,
}

struct Host {
    namespace: File,
    device: File,
}

/// The IP address of a host.
pub fn address(host: usize) -> String {
    format!("10.77.0.{}", host + 1)
}

impl Network {
    /// Creates the network and runs `test` on the clients' host.
    pub fn run(test: impl FnOnce(&Network) + Send) {
        on_a_thread(|| {
            // Each `Host::enter_new` moves this thread into a new network namespace. The thread
            // stays in the last one, the clients' host, and so does everything that the thread
            // spawns.
            let hosts: Result<_, _> = (0..HOSTS).map(Host::enter_new).collect();
            let hosts = hosts.expect("this test needs root and iproute2 for network namespaces");
            let network = Arc::new(Network {
                hosts,
                links: Mutex::default(),
            });
            let router = runtime();
            (0..HOSTS).for_each(|from| drop(router.spawn(network.clone().route(from))));
            test(&network);
        });
    }

    /// The option with which `nsenter` runs a program on a host.
    pub fn nsenter_option(&self, host: usize) -> String {
        format!(
            "--net=/proc/{}/fd/{}",
            std::process::id(),
            self.hosts[host].namespace.as_raw_fd()
        )
    }

    /// Applies `link` to each (sender, receiver) pair that `is_chosen` selects, and heals all other
    /// links.
    pub fn set_links(&self, link: Link, is_chosen: impl Fn(usize, usize) -> bool) {
        let of = |from, to| {
            if is_chosen(from, to) {
                link
            } else {
                Link::default()
            }
        };
        *self.links.lock() = std::array::from_fn(|from| std::array::from_fn(|to| of(from, to)));
    }

    async fn route(self: Arc<Self>, from: usize) {
        let device = self.hosts[from].device.try_clone().expect("a handle");
        // Safety: a file owns its descriptor.
        let device = unsafe { AsyncFd::register(device) }.expect("a device");
        let mut buffer = [0; 2048];
        let mut rng = SmallRng::seed_from_u64(from as u64);
        while let Ok(bytes) = device
            .async_io(Interest::READABLE, |mut device| device.read(&mut buffer))
            .await
        {
            // An IPv4 header ends with the destination address.
            let is_v4 = buffer[0] >> 4 == 4;
            let to = usize::from(buffer[19].wrapping_sub(1));
            let Some(link) = self.links.lock()[from].get(to).copied().filter(|_| is_v4) else {
                continue;
            };
            if rng.random_ratio(link.loss_percent, 100) {
                continue;
            }
            let network = self.clone();
            let packet = buffer[..bytes].to_vec();
            let deliver = move || drop((&network.hosts[to].device).write(&packet));
            if link.delay.is_zero() {
                deliver();
            } else {
                let due = tokio::time::sleep(rng.random_range(link.delay / 2..link.delay));
                tokio::spawn(futures::FutureExt::map(due, move |()| deliver()));
            }
        }
    }
}

impl Host {
    /// Moves this thread into a new namespace.
    fn enter_new(host: usize) -> io::Result<Self> {
        // Safety: only the network namespace is unshared, so the thread keeps sharing its file
        // descriptors.
        unsafe { unshare_unsafe(UnshareFlags::NEWNET) }?;
        let device = File::options()
            .read(true)
            .write(true)
            .open("/dev/net/tun")?;
        rustix::io::ioctl_fionbio(&device, true)?;
        // Build an `ifreq`: an empty 16-byte name, so that the kernel picks `tun0`, then the flags.
        let mut request = [0_u16; 20];
        request[8] = IFF_TUN | IFF_NO_PI;
        // Safety: the call reads and writes an `ifreq`, which has 40 bytes.
        unsafe { ioctl(&device, Updater::<TUNSETIFF, _>::new(&mut request)) }?;
        for line in [
            "link set lo up",
            &format!("addr add {}/24 dev tun0", address(host)),
            "link set tun0 up",
        ] {
            assert!(
                Command::new("ip").args(line.split(' ')).status()?.success(),
                "ip {line}"
            );
        }
        Ok(Self {
            namespace: File::open("/proc/thread-self/ns/net")?,
            device,
        })
    }
}

fn on_a_thread(work: impl FnOnce() + Send) {
    thread::scope(|scope| scope.spawn(work).join())
        .unwrap_or_else(|panic| std::panic::resume_unwind(panic));
}

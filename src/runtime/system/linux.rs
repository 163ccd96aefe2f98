//! Linux: control of the page cache, and the files of `/proc` and of control groups.

use std::ffi::CString;
use std::fs::{File, read_to_string};
use std::io::{self, IoSliceMut};
use std::num::NonZeroU64;
use std::os::fd::{AsRawFd as _, BorrowedFd};
use std::path::Path;
use std::sync::LazyLock;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{FallocateFlags, OFlags};
use rustix::io::{Errno, ReadWriteFlags};

use super::{Advice, FileSystem, PinnedPages, System, Usage, pipes};
use vltava_protocol::clock::Clock;

pub(super) struct Linux;

/// Whether a test has asked for the portable alternatives.
pub(super) fn is_turned_off() -> bool {
    static IS_SET: LazyLock<bool> =
        LazyLock::new(|| std::env::var_os("PORTABLE_SYSTEM_CALLS").is_some());
    cfg!(debug_assertions) && *IS_SET
}

impl System for Linux {
    fn try_lending(&self, directory: &Path) -> io::Result<u64> {
        pipes::try_lending(directory)
    }

    fn load(&self, file: &File, position: u64, end: u64) -> Option<bool> {
        pipes::load(file, position, end)
    }

    fn pin(&self, file: &File, position: u64, len: usize) -> Option<Box<dyn PinnedPages>> {
        pipes::pin(file, position, len)
    }

    fn cut(&self, file: &File, len: u64) -> io::Result<()> {
        pipes::cut(file, len)
    }

    fn read_cached(&self, file: &File, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        let buffers = &mut [IoSliceMut::new(buffer)];
        match rustix::io::preadv2(file, buffers, position, ReadWriteFlags::NOWAIT) {
            Err(Errno::OPNOTSUPP | Errno::NOSYS | Errno::INVAL | Errno::PERM) => {
                Err(io::ErrorKind::Unsupported.into())
            }
            read => Ok(read?),
        }
    }

    fn advise(&self, file: &File, position: u64, len: Option<NonZeroU64>, advice: Advice) {
        let advice = match advice {
            Advice::WillNeed => rustix::fs::Advice::WillNeed,
            Advice::DontNeed => rustix::fs::Advice::DontNeed,
            Advice::Random => rustix::fs::Advice::Random,
        };
        let _ = rustix::fs::fadvise(file, position, len, advice);
    }

    /// With a flag that waits, the call would use up the error that the next sync must report.
    #[expect(unsafe_code, reason = "rustix has no sync_file_range")]
    fn start_writeback(&self, file: &File, len: NonZeroU64) {
        let len = len.get().try_into().unwrap_or(0);
        // SAFETY: the call takes no pointers, and `file` keeps the descriptor open.
        unsafe { libc::sync_file_range(file.as_raw_fd(), 0, len, libc::SYNC_FILE_RANGE_WRITE) };
    }

    fn allocate(&self, file: &File, position: u64, len: u64) -> io::Result<()> {
        match rustix::fs::fallocate(file, FallocateFlags::KEEP_SIZE, position, len) {
            Err(Errno::OPNOTSUPP | Errno::NOSYS) => Ok(()),
            other => Ok(other?),
        }
    }

    fn keep_access_time(&self, file: &File) {
        // Only the file's owner may set this flag.
        let _ = rustix::fs::fcntl_setfl(file, OFlags::NOATIME);
    }

    /// Failures of the medium, the target and the transport (`blk_errors` in block/blk-core.c), which some file systems
    /// pass on unchanged.
    fn device_errors(&self) -> &'static [Errno] {
        &[
            Errno::UCLEAN,
            Errno::BADMSG,
            Errno::NODATA,
            Errno::REMOTEIO,
            Errno::NOLINK,
            Errno::ILSEQ,
            Errno::BADE,
        ]
    }

    /// The numbers are the kernel's magic numbers of tmpfs, overlayfs and NFS.
    fn file_system(&self, directory: &Path) -> io::Result<FileSystem> {
        Ok(match rustix::fs::statfs(directory)?.f_type {
            0x0102_1994 => FileSystem::Memory,
            0x794c_7630 => FileSystem::Container,
            0x6969 => FileSystem::Network,
            _ => FileSystem::Disk,
        })
    }

    fn name_thread(&self, name: &str) {
        let _ = rustix::thread::set_name(&CString::new(name).unwrap_or_default());
    }

    fn lower_thread_priority(&self) {
        let _ = rustix::process::nice(5);
    }

    /// Since Linux 6.12 a thread with a shorter time slice comes first. `SCHED_IDLE` would starve on a busy machine.
    #[expect(unsafe_code, reason = "rustix has no sched_setattr")]
    fn make_thread_preemptible(&self) {
        let attributes = libc::sched_attr {
            size: size_of::<libc::sched_attr>() as u32,
            sched_policy: libc::SCHED_BATCH.unsigned_abs(),
            sched_flags: 0,
            sched_nice: rustix::process::getpriority_process(None).unwrap_or(0),
            sched_priority: 0,
            sched_runtime: 20_000_000,
            sched_deadline: 0,
            sched_period: 0,
        };
        // SAFETY: the kernel only reads `attributes`, which outlive the call and state their own size.
        unsafe { libc::syscall(libc::SYS_sched_setattr, 0, &raw const attributes, 0) };
    }

    fn ignores_hangup(&self) -> Option<bool> {
        ignores_hangup(&text("/proc/self/status"))
    }

    fn kill_with_parent(&self) -> bool {
        rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::KILL))
            .is_ok()
    }

    fn shares_bound_ports(&self) -> bool {
        true
    }

    fn has_peer_closed(&self, socket: BorrowedFd<'_>) -> Option<bool> {
        let asked = &mut [PollFd::new(&socket, PollFlags::RDHUP)];
        poll(asked, Some(&Timespec::default())).ok().map(|ready| ready > 0)
    }

    fn memory_limits(&self) -> Vec<u64> {
        memory_limits(installed_memory(), &|path| read_to_string(path).ok())
    }

    #[cfg(target_env = "gnu")]
    fn start_returning_free_memory(&self) {
        super::free_memory::start_returning();
    }

    /// Reads this process's use of memory, CPU, disk and file descriptors from `/proc/self`.
    fn usage(&self) -> Usage {
        // Indexes into the fields of `/proc/self/stat` that follow the name.
        const USER_TIME: usize = 11;
        const SYSTEM_TIME: usize = 12;
        const THREADS: usize = 17;
        const START_TIME: usize = 19;
        // The time of the machine's boot, from which the process's start time is computed. It is
        // read only once: if `/proc/stat` lacks it, the substitute can vary by a second between
        // readings, and a changed start time would look like a restart.
        static BOOT: LazyLock<f64> = LazyLock::new(|| boot_seconds(&text("/proc/stat")));
        let stat = text("/proc/self/stat");
        let io_counters = text("/proc/self/io");
        // The second field is the program's name in parentheses, which may itself contain spaces
        // and parentheses. So split after the last `)`. What follows is the third field of proc(5).
        let fields = stat.rsplit_once(')').map_or("", |(_, rest)| rest);
        let field = |index: usize| fields.split_whitespace().nth(index)?.parse::<f64>().ok();
        let seconds = |index| Some(field(index)? / rustix::param::clock_ticks_per_second() as f64);

        // The second number is the resident memory, in pages.
        let statm = text("/proc/self/statm");
        let pages = statm.split_whitespace().nth(1).and_then(|pages| pages.parse::<f64>().ok());

        Usage {
            resident_bytes: pages.map(|pages| pages * rustix::param::page_size() as f64),
            cpu_seconds: seconds(USER_TIME)
                .zip(seconds(SYSTEM_TIME))
                .map(|(user, system)| user + system),
            threads: field(THREADS),
            start_seconds: seconds(START_TIME).map(|since_boot| *BOOT + since_boot),
            read_bytes: value(&io_counters, "read_bytes:").and_then(|bytes| bytes.parse().ok()),
            written_bytes: value(&io_counters, "write_bytes:").and_then(|bytes| bytes.parse().ok()),
            open_files: super::count_open_files("/proc/self/fd"),
        }
    }
}

/// The content of a file; empty if it cannot be read.
fn text(path: &str) -> String {
    read_to_string(path).unwrap_or_default()
}

/// The word after `name` in the line that begins with it.
fn value<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    text.lines().find_map(|line| line.strip_prefix(name))?.split_whitespace().next()
}

/// Reads the text of `/proc/self/status`. `SIGHUP` is signal 1.
fn ignores_hangup(status: &str) -> Option<bool> {
    u64::from_str_radix(value(status, "SigIgn:")?, 16).ok().map(|mask| mask & 1 == 1)
}

/// The start of the system in seconds since 1970, by the text of `/proc/stat`, which `ProcSubset=pid` hides.
fn boot_seconds(stat: &str) -> f64 {
    value(stat, "btime ").and_then(|seconds| seconds.parse().ok()).unwrap_or_else(|| {
        (Clock::System.now() / 1000) as f64 - rustix::system::sysinfo().uptime as f64
    })
}

/// The machine's memory in bytes, by a system call.
#[allow(clippy::useless_conversion, reason = "the size has 32 bits on some machines")]
fn installed_memory() -> u64 {
    let info = rustix::system::sysinfo();
    u64::from(info.totalram) * u64::from(info.mem_unit)
}

/// The machine's memory, and the memory limits of this process's control groups and of all groups
/// above them, in bytes. `read` returns the content of a file.
///
/// `/proc/meminfo` comes before `installed`, because some containers show their own size there. But
/// `ProcSubset=pid` hides that file.
fn memory_limits(installed: u64, read: &dyn Fn(&Path) -> Option<String>) -> Vec<u64> {
    let shown = read(Path::new("/proc/meminfo"))
        .and_then(|text| Some(value(&text, "MemTotal:")?.parse::<u64>().ok()? << 10));
    let mut limits = vec![shown.unwrap_or(installed)];

    for line in read(Path::new("/proc/self/cgroup")).unwrap_or_default().lines() {
        // A line is `id:controllers:group`. Version 2 of control groups names no controllers.
        let fields: Vec<_> = line.splitn(3, ':').collect();
        let (root, files, group): (_, &[&str], _) = match fields[..] {
            // Above `memory.high` the kernel slows a process until it hardly runs.
            [_, "", group] => ("/sys/fs/cgroup", &["memory.max", "memory.high"], group),
            [_, "memory", group] => ("/sys/fs/cgroup/memory", &["memory.limit_in_bytes"], group),
            _ => continue,
        };
        for group in Path::new(group.trim_start_matches('/')).ancestors() {
            for file in files {
                // A missing file, or the text "max", means no limit.
                let text = read(&Path::new(root).join(group.join(file)));
                limits.extend(text.and_then(|text| text.trim().parse::<u64>().ok()));
            }
        }
    }
    limits
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nohup_is_recognised() {
        let status = "Name:\tvltava\nSigIgn:\t0000000000001000\nSigCgt:\t0";
        assert_eq!(ignores_hangup(status), Some(false));
        assert_eq!(ignores_hangup("SigIgn:\t0000000000001001\n"), Some(true));
        assert_eq!(ignores_hangup(""), None);
    }

    #[test]
    fn the_start_of_the_system_is_known_without_proc_stat() {
        assert_eq!(boot_seconds("cpu 1\nbtime 17\n").to_string(), "17");
        let uptime = text("/proc/uptime");
        let uptime: f64 = uptime.split(' ').next().and_then(|it| it.parse().ok()).expect("seconds");
        let expected = (Clock::System.now() / 1000) as f64 - uptime;
        assert!((boot_seconds("") - expected).abs() < 60.0);
    }

    #[test]
    fn the_memory_of_the_machine_is_known_without_proc_meminfo() {
        let limits = memory_limits(installed_memory(), &|_| None);
        let shown = Linux.memory_limits()[0];
        assert!(matches!(limits[..], [bytes] if bytes >= shown), "{limits:?}, {shown}");
    }

    #[test]
    fn the_limit_of_a_parent_cgroup_applies() {
        let files = [
            ("/proc/meminfo", "MemTotal:  4 kB\nMemFree: 1 kB\n"),
            (
                "/proc/self/cgroup",
                "5:memory:/docker/x\n3:cpu:/y\n0::/system.slice/vltava.service\n",
            ),
            ("/sys/fs/cgroup/memory/memory.limit_in_bytes", "3000\n"),
            ("/sys/fs/cgroup/system.slice/vltava.service/memory.max", "max\n"),
            ("/sys/fs/cgroup/system.slice/memory.max", "2000\n"),
            ("/sys/fs/cgroup/system.slice/memory.high", "1000\n"),
        ];
        let read = |path: &Path| {
            files.iter().find(|(name, _)| Path::new(name) == path).map(|file| file.1.to_owned())
        };
        assert_eq!(memory_limits(9_000, &read), [4_096, 3_000, 2_000, 1_000]);
    }
}

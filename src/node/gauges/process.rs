//! The process and its disks, as the system reports them. Series that the system does not offer are left out.

use std::sync::OnceLock;

use vltava_config::Config;
use vltava_log::manager::LogManager;
use vltava_metrics::{Family, Sample};
use vltava_protocol::clock::Clock;
use vltava_runtime::device::{Health, Waits};

pub(super) fn families(logs: &LogManager, config: &Config) -> Vec<Family> {
    let mut families = process();
    families.extend(disks(logs));
    families.extend(cordoned(logs, config));
    families
}

fn process() -> Vec<Family> {
    let mut families = Vec::new();
    let page = rustix::param::page_size() as f64;
    let resident = std::fs::read_to_string("/proc/self/statm")
        .ok()
        .and_then(|text| text.split_whitespace().nth(1)?.parse::<f64>().ok());
    if let Some(pages) = resident {
        families.push(Family::gauge(
            "process_resident_memory_bytes",
            "Memory in use.",
            pages * page,
        ));
    }
    // The fields after the name, which may contain anything, are those of proc(5) from the third on.
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap_or_default();
    let fields: Vec<f64> = stat
        .rsplit_once(')')
        .map(|(_, rest)| {
            rest.split_whitespace().map(|field| field.parse().unwrap_or(0.0)).collect()
        })
        .unwrap_or_default();
    if let (Some(user), Some(system)) = (fields.get(11), fields.get(12)) {
        let seconds = (user + system) / rustix::param::clock_ticks_per_second() as f64;
        families.push(Family::counter("process_cpu_seconds_total", "CPU time used.", seconds));
    }
    if let Some(threads) = fields.get(17) {
        families.push(Family::gauge("process_threads", "Threads.", *threads));
    }
    if let Some(ticks) = fields.get(19) {
        // Cached: the fallback boot time can vary by a second between readings, which would look like a restart.
        static BOOT: OnceLock<f64> = OnceLock::new();
        let boot = BOOT.get_or_init(|| {
            boot_seconds(&std::fs::read_to_string("/proc/stat").unwrap_or_default())
        });
        families.push(Family::gauge(
            "process_start_time_seconds",
            "When the process was started, in seconds since 1970.",
            boot + ticks / rustix::param::clock_ticks_per_second() as f64,
        ));
    }
    let help = "Cores that the process may use, within the limits of its container.";
    families.push(Family::gauge("vltava_process_cores", help, crate::io_threads::cores() as f64));
    families.extend(disk_traffic());
    if let Ok(open) = std::fs::read_dir("/proc/self/fd") {
        families.push(Family::gauge("process_open_fds", "Open files.", open.count() as f64));
    }
    if let Some(max) = rustix::process::getrlimit(rustix::process::Resource::Nofile).current {
        families.push(Family::gauge("process_max_fds", "Files that may be open.", max as f64));
    }
    families
}

/// The start of the system in seconds since 1970, by the text of `/proc/stat`, which `ProcSubset=pid` hides.
fn boot_seconds(stat: &str) -> f64 {
    let stated = stat.lines().find_map(|line| line.strip_prefix("btime ")?.parse().ok());
    stated.unwrap_or_else(|| {
        (Clock::System.now() / 1000) as f64 - rustix::system::sysinfo().uptime as f64
    })
}

/// The bytes that the process has read from and written to disks. Reads served by the page cache do not count.
fn disk_traffic() -> Vec<Family> {
    let text = std::fs::read_to_string("/proc/self/io").unwrap_or_default();
    let row = |(field, name, help): (&str, &str, &'static str)| {
        let value = text.lines().find_map(|line| line.strip_prefix(field)?.trim().parse().ok())?;
        Some(Family::gauge(&format!("kafka_server_kafkaserver_linux_disk_{name}"), help, value))
    };
    let rows = [
        ("read_bytes:", "read_bytes", "Bytes read from disks by the process."),
        ("write_bytes:", "write_bytes", "Bytes written to disks by the process."),
    ];
    rows.into_iter().filter_map(row).collect()
}

/// The state and the free space of log directories. Kafka does not report the space, but dashboards want it.
fn disks(logs: &LogManager) -> Vec<Family> {
    let labelled = |label: &'static str, path: &std::path::Path, value: f64| {
        Sample::of(label, path.display(), value)
    };
    let (mut offline, mut free, mut total) = (Vec::new(), Vec::new(), Vec::new());
    let (mut hung, mut waits) = (Vec::new(), Vec::new());
    for dir in logs.dirs() {
        let (device, Waits { read, write, long }) = (dir.device(), dir.device().waits());
        hung.push(labelled("log_dir", dir.path(), super::flag(device.health() != Health::Healthy)));
        waits.push(labelled("log_dir", dir.path(), read.max(write).max(long).as_secs_f64()));
        offline.push(labelled("logDirectory", dir.path(), super::flag(dir.is_offline())));
        if !device.is_stuck()
            && let Ok(disk) = rustix::fs::statvfs(dir.path())
        {
            let bytes = |blocks: u64| (blocks * disk.f_frsize) as f64;
            free.push(labelled("log_dir", dir.path(), bytes(disk.f_bavail)));
            total.push(labelled("log_dir", dir.path(), bytes(disk.f_blocks)));
        }
    }
    let count = offline.iter().map(|sample| sample.value).sum();
    vec![
        Family::gauge(
            "kafka_log_logmanager_offlinelogdirectorycount",
            "Log directories that have failed.",
            count,
        ),
        Family::gauges(
            "kafka_log_logmanager_logdirectoryoffline",
            "1 when the log directory has failed.",
            offline,
        ),
        Family::gauges(
            "vltava_log_dir_hung",
            "1 while the disk of a log directory does not answer, or is recovering from that.",
            hung,
        ),
        Family::gauges(
            "vltava_log_dir_wait_seconds",
            "The age of the oldest call that waits for the disk of a log directory.",
            waits,
        ),
        Family::counter(
            "vltava_serving_thread_disk_calls_total",
            "Calls that may wait for a disk, made by a thread that serves sockets. It should stay at 0.",
            logs.devices().iter().map(|device| device.serving_calls()).sum::<u64>() as f64,
        ),
        Family::gauges(
            "vltava_log_dir_free_bytes",
            "Free space on the disk of a log directory.",
            free,
        ),
        Family::gauges(
            "vltava_log_dir_total_bytes",
            "The size of the disk of a log directory.",
            total,
        ),
    ]
}

/// The log directories that take no new partitions (KIP-1066).
fn cordoned(logs: &LogManager, config: &Config) -> [Family; 2] {
    let own = config.log_dirs();
    let paths = logs.dirs().iter().map(|dir| dir.path());
    // A directory for the metadata log alone never takes partitions.
    let paths = paths.filter(|path| own.iter().any(|one| one == path));
    let sample = |path: &std::path::Path| {
        Sample::of("logDirectory", path.display(), super::flag(config.is_cordoned(path)))
    };
    let samples: Vec<_> = paths.map(sample).collect();
    [
        Family::gauge(
            "kafka_log_logmanager_cordonedlogdirectorycount",
            "Log directories that take no new partitions.",
            samples.iter().map(|sample| sample.value).sum(),
        ),
        Family::gauges(
            "kafka_log_logmanager_logdirectorycordoned",
            "1 when the log directory takes no new partitions.",
            samples,
        ),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_start_of_the_system_is_known_without_proc_stat() {
        assert_eq!(boot_seconds("cpu 1\nbtime 17\n").to_string(), "17");
        let uptime = std::fs::read_to_string("/proc/uptime").expect("the system has it");
        let uptime: f64 = uptime.split(' ').next().and_then(|it| it.parse().ok()).expect("seconds");
        let expected = (Clock::System.now() / 1000) as f64 - uptime;
        assert!((boot_seconds("") - expected).abs() < 60.0);
    }
}

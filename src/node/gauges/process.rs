//! The process and its disks, as the system reports them. Series that the system does not offer are left out.

use vltava_config::Config;
use vltava_log::manager::LogManager;
use vltava_metrics::{Family, Sample};
use vltava_runtime::device::{Health, Waits};
use vltava_runtime::system::system;

pub(super) fn families(logs: &LogManager, config: &Config) -> Vec<Family> {
    let mut families = process();
    families.extend(disks(logs));
    families.extend(cordoned(logs, config));
    families
}

/// The memory, CPU time, threads, files and disk traffic of the process.
fn process() -> Vec<Family> {
    let usage = system().usage();
    let files_max = rustix::process::getrlimit(rustix::process::Resource::Nofile).current;
    let gauge = |name: &str, help: &'static str, value: Option<f64>| {
        value.map(|value| Family::gauge(name, help, value))
    };
    let cpu = |seconds| Family::counter("process_cpu_seconds_total", "CPU time used.", seconds);

    let families = [
        gauge("process_resident_memory_bytes", "Memory in use.", usage.resident_bytes),
        usage.cpu_seconds.map(cpu),
        gauge("process_threads", "Threads.", usage.threads),
        gauge(
            "process_start_time_seconds",
            "When the process was started, in seconds since 1970.",
            usage.start_seconds,
        ),
        gauge(
            "vltava_process_cores",
            "Cores that the process may use, within the limits of its container.",
            Some(crate::io_threads::cores() as f64),
        ),
        gauge(
            "kafka_server_kafkaserver_linux_disk_read_bytes",
            "Bytes read from disks by the process.",
            usage.read_bytes,
        ),
        gauge(
            "kafka_server_kafkaserver_linux_disk_write_bytes",
            "Bytes written to disks by the process.",
            usage.written_bytes,
        ),
        gauge("process_open_fds", "Open files.", usage.open_files),
        gauge("process_max_fds", "Files that may be open.", files_max.map(|max| max as f64)),
    ];
    families.into_iter().flatten().collect()
}

/// The state and the free space of log directories. Kafka does not report the space, but dashboards want it.
fn disks(logs: &LogManager) -> Vec<Family> {
    let labelled = |label: &'static str, path: &std::path::Path, value: f64| {
        Sample::labelled(label, path.display(), value)
    };

    let mut offline = Vec::new();
    let mut free = Vec::new();
    let mut total = Vec::new();
    let mut hung = Vec::new();
    let mut waits = Vec::new();
    for dir in logs.dirs() {
        let device = dir.device();
        let Waits { read, write, long } = device.waits();
        hung.push(labelled("log_dir", dir.path(), super::flag(device.health() != Health::Healthy)));
        // The age of the oldest waiting call, of any kind.
        waits.push(labelled("log_dir", dir.path(), read.max(write).max(long).as_secs_f64()));
        offline.push(labelled("logDirectory", dir.path(), super::flag(dir.is_offline())));

        // A call to a disk that is stuck would hold up the scrape.
        if !device.is_stuck()
            && let Ok(disk) = rustix::fs::statvfs(dir.path())
        {
            let bytes = |blocks: u64| (blocks * disk.f_frsize) as f64;
            free.push(labelled("log_dir", dir.path(), bytes(disk.f_bavail)));
            total.push(labelled("log_dir", dir.path(), bytes(disk.f_blocks)));
        }
    }

    let offline_count = offline.iter().map(|sample| sample.value).sum();
    vec![
        Family::gauge(
            "kafka_log_logmanager_offlinelogdirectorycount",
            "Log directories that have failed.",
            offline_count,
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
    let log_dirs = config.log_dirs();
    let samples: Vec<_> = logs
        .dirs()
        .iter()
        .map(|dir| dir.path())
        // A directory for the metadata log alone never takes partitions.
        .filter(|path| log_dirs.iter().any(|log_dir| log_dir == path))
        .map(|path| {
            Sample::labelled("logDirectory", path.display(), super::flag(config.is_cordoned(path)))
        })
        .collect();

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

//! The services of a process: supervisors, threads that may wait for a disk, log levels, and planted faults.

// Work that waits for disks, on threads of its own.
pub mod blocking;

// The calls that wait for one disk, and whether it answers.
pub mod device;

// Runs several futures of one request at the same time.
pub mod together;

// Log levels under the names of Kafka's loggers.
pub mod logging;

// Faults that tests plant in this program.
pub mod faults;

// The name of this machine, as the resolver knows it.
pub mod host_name;

// Supervisors, which restart their child actors. Independent of Kafka.
pub mod supervision;

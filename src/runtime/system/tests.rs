//! The portable alternatives keep the same promises as the calls of this system.

use std::io::Read as _;
use std::os::fd::AsFd as _;
use std::os::unix::net::UnixStream;

use super::*;

/// A file that is larger than one copy and than a socket's buffer: this program.
fn large_file() -> (File, u64) {
    let file = File::open(std::env::current_exe().expect("a program has a path")).expect("a file");
    let len = file.metadata().expect("it is open").len();
    (file, len)
}

#[test]
fn a_file_arrives_whole_through_a_socket_that_fills() {
    let (file, len) = large_file();
    let mut expected = vec![0; 1 << 20];
    file.read_exact_at(&mut expected, 7).expect("the program is larger");
    for system in [system(), &Portable] {
        let (sender, mut receiver) = UnixStream::pair().expect("sockets");
        sender.set_nonblocking(true).expect("an option");
        let (mut sent, mut received, mut waits) = (0, Vec::new(), 0);
        while sent < expected.len() {
            match system.send_file(sender.as_fd(), &file, 7 + sent as u64, expected.len() - sent) {
                Ok(more) => sent += more,
                Err(error) => {
                    assert_eq!(error.kind(), io::ErrorKind::WouldBlock);
                    let mut piece = [0; 50_000];
                    let read = receiver.read(&mut piece).expect("the socket is full");
                    received.extend(&piece[..read]);
                    waits += 1;
                }
            }
        }
        drop(sender);
        receiver.read_to_end(&mut received).expect("the rest");
        assert!(waits > 0 && received == expected);
        let (sender, _receiver) = UnixStream::pair().expect("sockets");
        assert_eq!(system.send_file(sender.as_fd(), &file, len, 10).ok(), Some(0));
    }
}

#[test]
fn a_system_that_cannot_see_the_page_cache_says_so() {
    let read = Portable.read_cached(&large_file().0, &mut [0], 0);
    assert_eq!(read.map_err(|error| error.kind()), Err(io::ErrorKind::Unsupported));
}

#[test]
fn open_files_are_counted() {
    let files = [large_file(), large_file()];
    for system in [system(), &Portable] {
        assert!(system.usage().open_files > Some(files.len() as f64));
    }
}

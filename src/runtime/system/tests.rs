//! The portable alternatives keep the same promises as the calls of this system.

use super::*;

/// A file: this program.
fn large_file() -> (File, u64) {
    let file = File::open(std::env::current_exe().expect("a program has a path")).expect("a file");
    let len = file.metadata().expect("it is open").len();
    (file, len)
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

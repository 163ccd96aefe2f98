//go:build unix

// Unpacks the program that the module carries.

package vltavatest

import (
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"syscall"
)

// unpack writes the program into the user's cache, unless an earlier run has. Several processes may do so at once: each
// writes a file of its own, and renames it when it is whole.
func unpack(compressed, hash string) (string, error) {
	cache, err := os.UserCacheDir()
	if err != nil {
		return "", err
	}
	if err := makePrivate(filepath.Join(cache, "vltava")); err != nil {
		return "", err
	}
	folder := filepath.Join(cache, "vltava", hash)
	program := filepath.Join(folder, "vltava")
	if _, err := os.Stat(program); err == nil {
		return program, nil
	}
	content, err := gzip.NewReader(strings.NewReader(compressed))
	if err != nil {
		return "", err
	}
	if err := os.MkdirAll(folder, 0o700); err != nil {
		return "", err
	}
	// A process that another goroutine forks now would hold the file open for writing, and then it cannot be run.
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	file, err := os.CreateTemp(folder, "partial-")
	if err != nil {
		return "", err
	}
	defer os.Remove(file.Name())
	_, err = io.Copy(file, content)
	if err := errors.Join(err, file.Chmod(0o755), file.Sync(), file.Close()); err != nil {
		return "", err
	}
	return program, os.Rename(file.Name(), program)
}

// makePrivate makes a folder, and refuses one in which another user could put a program. In containers the cache is
// often below /tmp.
func makePrivate(folder string) error {
	if err := os.MkdirAll(folder, 0o700); err != nil {
		return err
	}
	info, err := os.Lstat(folder)
	if err != nil {
		return err
	}
	status, ok := info.Sys().(*syscall.Stat_t)
	if !ok || int(status.Uid) != os.Geteuid() || !info.IsDir() || info.Mode().Perm()&0o022 != 0 {
		return fmt.Errorf("%s must be a folder of yours that nobody else can write to", folder)
	}
	return nil
}

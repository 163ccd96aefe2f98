// Finds the program, and unpacks the one that the module carries.

package vltavatest

import (
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"syscall"
)

// The compressed program and its hash. The built module has a file for each of its platforms, which sets them.
var carried, carriedHash string

var unpackOnce = sync.OnceValues(unpack)

func findProgram() (string, error) {
	if named := os.Getenv("VLTAVA"); named != "" {
		return named, nil
	}
	if carried != "" {
		program, err := unpackOnce()
		if err != nil {
			return "", fmt.Errorf("vltava: cannot unpack the program (%w): set VLTAVA to a vltava program", err)
		}
		return program, nil
	}
	if program, err := exec.LookPath("vltava"); err == nil {
		return program, nil
	}
	return "", fmt.Errorf("vltava: this module has no program for %s/%s, nor has the PATH: set VLTAVA to one",
		runtime.GOOS, runtime.GOARCH)
}

// unpack writes the program into the user's cache, unless an earlier run has. Several processes may do so at once: each
// writes a file of its own, and renames it when it is whole.
func unpack() (string, error) {
	cache, err := os.UserCacheDir()
	if err != nil {
		return "", err
	}
	folder := filepath.Join(cache, "vltava", carriedHash)
	program := filepath.Join(folder, "vltava")
	if _, err := os.Stat(program); err == nil {
		return program, nil
	}
	content, err := gzip.NewReader(strings.NewReader(carried))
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

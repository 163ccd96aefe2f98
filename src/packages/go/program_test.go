package vltavatest

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestWithoutAProgramOfItsOwnTheModuleLooksAtThePathAndNamesTheVariable(t *testing.T) {
	folder := t.TempDir()
	t.Setenv("VLTAVA", "")
	t.Setenv("PATH", folder)
	if _, err := New(); err == nil || !strings.Contains(err.Error(), "set VLTAVA") {
		t.Errorf("the error is %v", err)
	}
	program := filepath.Join(folder, "vltava")
	if err := os.WriteFile(program, nil, 0o755); err != nil {
		t.Fatal(err)
	}
	if found, err := findProgram(); found != program {
		t.Errorf("found %q, with the error %v", found, err)
	}
}

func TestAProgramInAFolderThatOthersCanWriteToIsRefused(t *testing.T) {
	t.Setenv("HOME", t.TempDir())
	t.Setenv("XDG_CACHE_HOME", t.TempDir())
	cache, _ := os.UserCacheDir()
	folder := filepath.Join(cache, "vltava")
	if err := os.MkdirAll(filepath.Join(folder, "hash", "vltava"), 0o700); err != nil {
		t.Fatal(err)
	}
	for mode, isSafe := range map[os.FileMode]bool{0o755: true, 0o775: false, 0o757: false} {
		if err := os.Chmod(folder, mode); err != nil {
			t.Fatal(err)
		}
		if _, err := unpack("", "hash"); (err == nil) != isSafe {
			t.Errorf("with the mode %o the error is %v", mode, err)
		}
	}
}

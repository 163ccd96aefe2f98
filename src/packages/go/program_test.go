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

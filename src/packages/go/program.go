// Finds the program.

package vltavatest

import (
	"fmt"
	"os"
	"os/exec"
	"runtime"
)

// carried returns the path of the module's own program. The built module has a file for each of its platforms, which
// sets it.
var carried func() (string, error)

func findProgram() (string, error) {
	if named := os.Getenv("VLTAVA"); named != "" {
		return named, nil
	}
	if carried != nil {
		program, err := carried()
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

//go:build !linux && !darwin

package tltest

import (
	"errors"
	"io"
	"os"
	"os/exec"
)

// supported is false, so Start skips the test before it calls the functions in this file.
const supported = false

func setProcessGroup(*exec.Cmd, int) {}

func lockFile(*os.File) error { return errors.ErrUnsupported }

func reservePort() (int, io.Closer, error) { return 0, nil, errors.ErrUnsupported }

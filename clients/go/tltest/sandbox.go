package tltest

import (
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
)

const (
	// killScript kills its process group when its standard input closes.
	killScript = `read -r _; kill -9 0`
	// sweepScript removes the directory $0 when its standard input closes. It checks again after a delay, because the
	// plugins of a killed broker may still be writing.
	sweepScript = `read -r _; i=0; while [ -e "$0" ]; do [ $i -lt 50 ] || exit 1; rm -rf -- "$0"; sleep 0.1; i=$((i+1)); done`

	// tempDirBytesMax keeps the paths of the plugins' sockets short enough for the data directory. With a longer path, the
	// server puts the sockets elsewhere, where they would remain after a kill.
	tempDirBytesMax = 24
)

// sandbox owns a temporary directory, a process group and ports, and frees them however the test process ends.
//
// Only the test process can write to the killer's standard input, so the kernel closes it when that process exits. The
// killer's standard output is the sweeper's standard input, so the directory is removed after the group was killed.
// Neither shell is in the test's process group, so both survive a signal to that group.
type sandbox struct {
	dir      string
	killer   *exec.Cmd // leader of the process group
	sweeper  *exec.Cmd
	lifeline io.Closer         // the killer's standard input
	ports    map[int]io.Closer // reservations by port
}

func makeTempDir() (string, error) {
	parent, err := filepath.Abs(os.TempDir())
	if err != nil {
		return "", err
	}
	if len(parent) > tempDirBytesMax {
		if dir, err := os.MkdirTemp("/tmp", "tltest-"); err == nil {
			return dir, nil
		}
	}
	return os.MkdirTemp(parent, "tltest-")
}

func newSandbox() (*sandbox, error) {
	dir, err := makeTempDir()
	if err != nil {
		return nil, err
	}
	s := &sandbox{
		dir: dir, ports: map[int]io.Closer{},
		killer: exec.Command("/bin/sh", "-c", killScript), sweeper: exec.Command("/bin/sh", "-c", sweepScript, dir),
	}
	if err := s.startShells(); err != nil {
		return nil, errors.Join(fmt.Errorf("start the watchdog: %w", err), os.Remove(dir))
	}
	return s, nil
}

func (s *sandbox) startShells() error {
	reader, writer, err := os.Pipe()
	if err != nil {
		return err
	}
	defer reader.Close()
	defer writer.Close()
	s.killer.Stdout = writer
	s.sweeper.Stdin = reader
	s.sweeper.Env = []string{"PATH=/usr/bin:/bin:" + os.Getenv("PATH")} // the test may have changed the PATH
	setProcessGroup(s.killer, 0)
	setProcessGroup(s.sweeper, 0)
	s.lifeline, err = s.killer.StdinPipe()
	if err != nil {
		return err
	}
	if err := s.killer.Start(); err != nil {
		return err
	}
	if err := s.sweeper.Start(); err != nil {
		s.killGroup()
		return err
	}
	return nil
}

// adopt makes a command start in the sandbox's process group.
func (s *sandbox) adopt(cmd *exec.Cmd) { setProcessGroup(cmd, s.killer.Process.Pid) }

// reserveAddress returns a free loopback address, HOST:PORT, which differs from all earlier results.
func (s *sandbox) reserveAddress() (string, error) {
	for {
		port, reservation, err := reservePort()
		if err != nil {
			return "", err
		}
		if _, isUsed := s.ports[port]; !isUsed {
			s.ports[port] = reservation
			return fmt.Sprintf("127.0.0.1:%d", port), nil
		}
		_ = reservation.Close()
	}
}

func (s *sandbox) killGroup() {
	_ = s.lifeline.Close()
	_ = s.killer.Wait() // always reports SIGKILL
}

// close kills the process group, frees the ports, and waits until the directory is removed.
func (s *sandbox) close() error {
	s.killGroup()
	for _, reservation := range s.ports {
		_ = reservation.Close()
	}
	if err := s.sweeper.Wait(); err != nil {
		return fmt.Errorf("remove %s: %w", s.dir, err)
	}
	return nil
}

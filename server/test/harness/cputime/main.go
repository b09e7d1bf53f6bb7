//go:build linux

// Command cputime runs a program, and appends a line with its times to the file that TRUNKLINE_TEST_TIMES names. It fits
// the flags -toolexec and -exec of the go command.
//
// The line has these fields, separated by tabs: processor seconds, wall seconds, the program's name, its directory and its
// last argument. Unlike the shell's time, cputime also counts descendants that outlive their parent, such as the plugins
// of a killed server.
package main

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"
)

func main() {
	if len(os.Args) < 2 {
		fmt.Fprintln(os.Stderr, "usage: cputime PROGRAM [ARGUMENT...]")
		os.Exit(2)
	}
	begin := time.Now()
	code, err := run(os.Args[1:])
	if err == nil {
		err = report(os.Args[1:], time.Since(begin))
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "cputime:", err)
		os.Exit(1)
	}
	os.Exit(code)
}

// run reaps orphaned descendants until the program ends, and returns its exit code.
func run(args []string) (int, error) {
	if err := unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0); err != nil {
		return 0, fmt.Errorf("adopt orphans: %w", err)
	}
	cmd := exec.Command(args[0], args[1:]...)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = os.Stdin, os.Stdout, os.Stderr
	if err := cmd.Start(); err != nil {
		return 0, err
	}
	for {
		var status unix.WaitStatus
		pid, err := unix.Wait4(-1, &status, 0, nil)
		switch {
		case err != nil && !errors.Is(err, unix.EINTR):
			return 0, fmt.Errorf("wait for %s: %w", args[0], err)
		case pid == cmd.Process.Pid && status.Signaled():
			return 128 + int(status.Signal()), nil
		case pid == cmd.Process.Pid:
			return status.ExitStatus(), nil
		}
	}
}

func report(args []string, wall time.Duration) error {
	name := os.Getenv("TRUNKLINE_TEST_TIMES")
	if name == "" {
		return nil
	}
	var usage unix.Rusage
	if err := unix.Getrusage(unix.RUSAGE_CHILDREN, &usage); err != nil {
		return fmt.Errorf("read the processor time: %w", err)
	}
	processor := time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
	dir, _ := os.Getwd() // the field may stay empty
	f, err := os.OpenFile(name, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o644)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintf(f, "%.2f\t%.2f\t%s\t%s\t%s\n", processor.Seconds(), wall.Seconds(), filepath.Base(args[0]), dir, args[len(args)-1])
	return errors.Join(err, f.Close())
}

//go:build linux

// Command paused runs a program, and repeatedly stops it and its descendants for 400 ms, as an overloaded machine would.
// A test that needs a step to beat a short real timer then fails. The command fits the flag -exec of go test.
package main

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/trunkline-mq/trunkline/internal/testenv"
)

const pauseTime = 400 * time.Millisecond

func main() {
	gap := flag.Duration("gap", pauseTime, "mean `time` for which the program runs between two pauses")
	flag.Parse()
	if flag.NArg() == 0 || *gap <= 0 {
		fmt.Fprintln(os.Stderr, "usage: paused [-gap TIME] PROGRAM [ARGUMENT...]")
		os.Exit(2)
	}
	code, err := run(flag.Args(), *gap)
	if err != nil {
		fmt.Fprintln(os.Stderr, "paused:", err)
		os.Exit(1)
	}
	os.Exit(code)
}

// run returns the exit code of the program. It reaps the program and forwards signals only between pauses, so that it
// never signals a reused process id, and leaves no process stopped.
func run(args []string, gap time.Duration) (int, error) {
	if _, err := os.Stat("/proc/thread-self/children"); err != nil {
		return 0, fmt.Errorf("list child processes: %w", err)
	}
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGHUP, syscall.SIGINT, syscall.SIGQUIT, syscall.SIGTERM)
	cmd := exec.Command(args[0], args[1:]...)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = os.Stdin, os.Stdout, os.Stderr
	if err := cmd.Start(); err != nil {
		return 0, err
	}
	for {
		select {
		case received := <-signals:
			_ = cmd.Process.Signal(received) // the program may have exited
		case <-time.After(rand.N(2 * gap)):
		}
		var status syscall.WaitStatus
		exited, err := syscall.Wait4(cmd.Process.Pid, &status, syscall.WNOHANG, nil)
		switch {
		case err != nil:
			return 0, fmt.Errorf("wait for %s: %w", args[0], err)
		case exited == 0:
			pause([]int{cmd.Process.Pid})
		case status.Signaled():
			return 128 + int(status.Signal()), nil
		default:
			return status.ExitStatus(), nil
		}
	}
}

// pause stops processes and their descendants for pauseTime. Parents stop first and continue last, so they cannot start,
// reap or signal a child meanwhile. A process that the test itself has stopped is left alone.
func pause(pids []int) {
	pids = slices.DeleteFunc(pids, isStopped)
	if len(pids) == 0 {
		time.Sleep(pauseTime)
		return
	}
	signalAll(pids, syscall.SIGSTOP)
	defer signalAll(pids, syscall.SIGCONT)
	var children []int
	for _, pid := range pids {
		if testenv.Signal(pid, syscall.SIGSTOP) != nil { // waits until all threads have stopped
			continue
		}
		for field := range strings.FieldsSeq(readThreads(pid, "children")) {
			if child, err := strconv.Atoi(field); err == nil {
				children = append(children, child)
			}
		}
	}
	pause(children)
}

func signalAll(pids []int, sig syscall.Signal) {
	for _, pid := range pids {
		_ = syscall.Kill(pid, sig) // the process may have exited
	}
}

// isStopped reports whether a process has stopped, or has a SIGSTOP pending.
func isStopped(pid int) bool {
	_, rest, _ := strings.Cut(readThreads(pid, "status"), "ShdPnd:\t")
	mask, _, _ := strings.Cut(rest, "\n")
	pending, _ := strconv.ParseUint(mask, 16, 64)
	if pending&(1<<(syscall.SIGSTOP-1)) != 0 {
		return true
	}
	// The states are read afterwards, because a thread may just have taken the signal.
	return strings.Contains(readThreads(pid, "status"), "State:\tT")
}

// readThreads concatenates a file in /proc of all threads of a process.
func readThreads(pid int, file string) string {
	var all strings.Builder
	names, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/%s", pid, file))
	for _, name := range names {
		text, _ := os.ReadFile(name) // the thread may have exited
		all.Write(text)
	}
	return all.String()
}

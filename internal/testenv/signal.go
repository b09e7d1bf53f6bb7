//go:build unix

package testenv

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"
)

// Signal sends a signal to a process. After SIGSTOP it waits until the process has stopped, because its threads run on
// until one of them has been scheduled to take the signal. Without /proc, it does not wait.
func Signal(pid int, signal syscall.Signal) error {
	err := syscall.Kill(pid, signal)
	for end := time.Now().Add(time.Minute); err == nil && signal == syscall.SIGSTOP && runs(pid); <-time.After(time.Millisecond) {
		if time.Now().After(end) {
			return fmt.Errorf("process %d does not stop", pid)
		}
	}
	return err
}

// runs reports whether a thread of a process is neither stopped nor gone.
func runs(pid int) bool {
	threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/stat", pid))
	for _, name := range threads {
		text, _ := os.ReadFile(name) // the thread may have ended
		fields := strings.Fields(string(text[strings.LastIndexByte(string(text), ')')+1:]))
		if len(fields) > 0 && !strings.Contains("TtZX", fields[0]) {
			return true
		}
	}
	return false
}

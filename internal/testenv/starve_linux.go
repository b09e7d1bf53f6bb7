package testenv

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"sync"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"
)

// Starve leaves a process only what an endless loop on the same processor leaves, about 0.3 % for each thread. That
// lasts until the returned function is called, or the test ends.
func Starve(t testing.TB, pid int) (feed func()) {
	t.Helper()
	var all, one unix.CPUSet
	if err := unix.SchedGetaffinity(0, &all); err != nil {
		t.Fatal(err)
	}
	for cpu := 0; one.Count() == 0; cpu++ {
		if all.IsSet(cpu) {
			one.Set(cpu)
		}
	}
	loop := exec.Command("sh", "-c", "while :; do :; done")
	loop.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := loop.Start(); err != nil {
		t.Fatal(err)
	}
	feed = sync.OnceFunc(func() {
		_ = loop.Process.Kill()
		_ = loop.Wait()
		_ = schedule(pid, &all, unix.SCHED_NORMAL) // only root may raise the priority again
	})
	t.Cleanup(feed)
	if err := errors.Join(schedule(loop.Process.Pid, &one, unix.SCHED_NORMAL), schedule(pid, &one, unix.SCHED_IDLE)); err != nil {
		t.Fatal(err)
	}
	return feed
}

// schedule sets the processors and the policy of all threads of a process.
func schedule(pid int, cpus *unix.CPUSet, policy uint32) error {
	threads, err := os.ReadDir(fmt.Sprintf("/proc/%d/task", pid))
	for _, thread := range threads {
		id, _ := strconv.Atoi(thread.Name())
		if failed := errors.Join(unix.SchedSetaffinity(id, cpus), unix.SchedSetAttr(id, &unix.SchedAttr{Policy: policy}, 0)); !errors.Is(failed, unix.ESRCH) {
			err = errors.Join(err, failed)
		}
	}
	return err
}

package sdk

import (
	"syscall"
	"testing"
)

func TestPluginRunsOnAKernelWithoutPidfd(t *testing.T) {
	w, err := watchParent(func(int) (int, error) { return -1, syscall.EINVAL }, func() { t.Error("the host counts as gone") })
	if err != nil {
		t.Fatal(err)
	}
	w.close()
}

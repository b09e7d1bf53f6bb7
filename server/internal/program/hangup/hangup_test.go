package hangup

import (
	"os"
	"syscall"
	"testing"
)

func TestSignalsCatchesHangupBeforeMain(t *testing.T) {
	if err := syscall.Kill(os.Getpid(), syscall.SIGHUP); err != nil { // ends the process where nothing catches it
		t.Fatal(err)
	}
	if s := <-Signals; s != syscall.SIGHUP {
		t.Errorf("got %v", s)
	}
}

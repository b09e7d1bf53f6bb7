package chaos

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"

	"github.com/trunkline-mq/trunkline/server/test/harness"
)

func TestDeletionOnAFullDiskIsNotConfirmedAndLaterOutlastsAPowerLoss(t *testing.T) {
	d := harness.NewDisk(t, "ext4")
	s := harness.Prepare(t, filepath.Join(d.At, "data"))
	s.Setenv("TRUNKLINE_STORAGE_RESERVE=0") // the store could release it at any time, and so make room
	s.Restart()
	t.Cleanup(s.Kill)
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	connect := func() nats.JetStreamContext {
		nc, err := nats.Connect(s.Client, nats.NoReconnect())
		must(nc, err)
		t.Cleanup(nc.Close)
		js, err := nc.JetStream(nats.MaxWait(harness.Patience))
		must(js, err)
		return js
	}
	js := connect()
	must(js.AddStream(&nats.StreamConfig{Name: "S", Subjects: []string{"s"}, MaxMsgs: 200}))
	for range 200 {
		must(js.Publish("s", nil))
	}
	free, last := d.Fill(0), uint64(2)
	rest, err := os.Create(filepath.Join(d.At, "rest"))
	must(rest, err)
	for size := 1 << 20; size >= 1<<10; { // the blocks that are reserved for root
		if _, err := rest.Write(make([]byte, size)); errors.Join(err, rest.Sync()) != nil {
			size /= 4
		}
	}
	must(nil, rest.Close())
	for js.DeleteMsg("S", last) == nil { // the last block of the list has some room
		last++
	}
	if _, err := js.Publish("s", nil); last > 200 || err == nil || !strings.Contains(err.Error(), "STORAGE_FULL") {
		t.Fatalf("%d messages were deleted on a full disk; a publish: %v", last, err)
	}
	free()
	harness.Eventually(t, "messages are taken again", func() bool { _, err := js.Publish("s", nil); return err == nil })
	s.Kill()
	d.PowerLoss()
	d.Remount()
	s.Restart()
	js = connect()
	must(js.GetMsg("S", 1))
	info, err := js.StreamInfo("S")
	must(info, err)
	if _, err := js.GetMsg("S", last); !errors.Is(err, nats.ErrMsgNotFound) || info.State.Msgs != 202-last {
		t.Errorf("message %d: %v; %+v", last, err, info.State)
	}
}

package groups

import (
	"encoding/json"
	"fmt"
	"net"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// dialer finds the server, whose address changes with each start.
type dialer struct{ file string }

// Dial implements nats.CustomDialer.
func (d dialer) Dial(network, _ string) (net.Conn, error) {
	address, err := os.ReadFile(d.file)
	if err != nil {
		return nil, err
	}
	return net.DialTimeout(network, string(address), time.Second)
}

// workerMain is a queue subscriber of nats.go. It prints each record before it acknowledges it.
func workerMain(addressFile string) int {
	term := make(chan os.Signal, 1)
	signal.Notify(term, syscall.SIGTERM)
	nc, err := nats.Connect("nats://127.0.0.1:1", nats.SetCustomDialer(dialer{addressFile}), nats.RetryOnFailedConnect(true), nats.MaxReconnects(-1),
		nats.ReconnectWait(50*time.Millisecond), nats.ReconnectBufSize(-1))
	if err != nil {
		return 1
	}
	defer nc.Close()
	if _, err := nc.QueueSubscribe("load", "workers", func(m *nats.Msg) {
		fmt.Println("done", string(m.Data))
		if m.Reply != "" {
			_ = m.Respond(nil) // if it fails, the record comes again
		}
	}); err != nil {
		return 1
	}
	fmt.Println("join")
	<-term
	_ = nc.Drain()
	deadline := time.NewTimer(session)
	defer deadline.Stop()
	for !nc.IsClosed() {
		select {
		case <-deadline.C:
			return 0
		case <-time.After(10 * time.Millisecond):
		}
	}
	return 0
}

func (r *run) info(group string) (info struct {
	Lag     int64 `json:"lag"`
	Records struct {
		Lost int64 `json:"lost"`
	} `json:"records"`
}) {
	l := r.server.Dial()
	l.Send("GROUP INFO " + group + "\n")
	if !strings.HasPrefix(l.Read(), "DATA") {
		info.Lag = -1
		return info
	}
	if err := json.Unmarshal([]byte(l.Read()), &info); err != nil {
		r.t.Fatal(err)
	}
	return info
}

func TestQueueSubscribersShareEveryRecord(t *testing.T) {
	for _, settings := range []string{
		"share=records ack=explicit ack_wait=2s", "share=records ack=none", "share=partitions ack=explicit", "share=partitions ack=none",
	} {
		t.Run(settings, func(t *testing.T) {
			explicit := strings.Contains(settings, "explicit")
			r := newRun(t, "worker")
			if got := r.server.Dial().Ask("GROUP CREATE load:workers start=earliest " + settings); got != "+OK load:workers" {
				t.Fatal(got)
			}
			kills := *killsFlag
			if !explicit {
				kills = 0 // a server that is killed cannot count what was on its way
			}
			did := r.disturbWhilePublishing(kills)
			harness.Eventually(t, "everything is delivered", func() bool { return r.info("load:workers").Lag == 0 })
			r.endMembers()
			r.mu.Lock()
			defer r.mu.Unlock()
			missing, again := 0, 0
			for i := range *recordsFlag {
				switch n := r.seen[fmt.Sprint("v", i)]; {
				case n == 0:
					missing++
				case n > 1:
					again++
				}
			}
			lost := r.info("load:workers").Records.Lost
			limit := lost
			if explicit {
				limit = 0
			}
			if int64(missing) > limit {
				t.Errorf("%d records were not processed, want at most %d", missing, limit)
			}
			t.Logf("%d records: %d more than once, %d not processed, at most %d lost according to the server; members: %v; server killed %d times",
				*recordsFlag, again, missing, lost, did, kills)
		})
	}
}

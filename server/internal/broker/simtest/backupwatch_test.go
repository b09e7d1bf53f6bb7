package simtest

import (
	"fmt"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
)

// A standby copies nothing of a log while its description has an error.
func TestLogIsDescribedAgainSoonAfterItsDiskHasHung(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		nc := scenario.DialNATS(t, s)
		js, err := jetstream.New(nc)
		scenario.Must(t, err)
		_, err = js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "t", Subjects: []string{"t.*"}, AllowMsgSchedules: true})
		scenario.Must(t, err)
		_, err = js.Publish(t.Context(), "t.first", nil)
		scenario.Must(t, err)
		feed, err := s.Dial()
		scenario.Must(t, err)
		defer feed.Close()
		var number int64
		failure := ""
		poll := func() {
			var changes backup.Changes
			scenario.Must(t, feed.Query(fmt.Sprintf("BACKUP CHANGES %d topics logs wait=1s", number), &changes))
			number = changes.Number
			for _, l := range changes.Logs {
				failure = l.Error
			}
		}
		poll()
		thaw := s.FreezeDisk()
		const update = `{"name":"t","subjects":["t.*"],"allow_msg_schedules":true,"max_msgs":10}`
		schedule := nats.Header{"Nats-Schedule": {"@every 1h"}, "Nats-Schedule-Target": {"t.due"}}
		scenario.Must(t, nc.PublishMsg(&nats.Msg{Subject: "t.later", Reply: nc.NewInbox(), Header: schedule}))
		<-time.After(time.Second)
		scenario.Must(t, nc.PublishRequest("$JS.API.STREAM.UPDATE.t", nc.NewInbox(), []byte(update)))
		for end := time.Now().Add(time.Minute); failure == "" && time.Now().Before(end); {
			poll()
		}
		thaw()
		if failure == "" {
			t.Fatal("the log is described while its disk hangs")
		}

		for end := time.Now().Add(20 * time.Second); failure != "" && time.Now().Before(end); {
			poll()
		}

		if failure != "" {
			t.Errorf("the log still has the error %q", failure)
		}
	})
}

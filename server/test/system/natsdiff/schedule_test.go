package natsdiff

import (
	"fmt"
	"maps"
	"strings"
	"testing"

	natsd "github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
)

const (
	inPast      = "s|Schedule-Target:t|Schedule:@at 2020-01-01T00:00:00Z"
	inFuture    = "s|Schedule-Target:t|Schedule:@at 2200-01-01T00:00:00+01:00"
	withPattern = "s|Schedule-Target:t|Schedule:"
	cancelOf    = "u|Schedule-Next:purge|Scheduler:"
	leapDay     = withPattern + "7 7 7 29 feb ?"
)

// scheduleScripts are messages: a subject, and headers without their prefix Nats-.
var scheduleScripts = []string{
	"s", inFuture, inFuture, inPast, inPast + "|Msg-Id:1|TTL:1h|Expected-Stream:S|Other:x", inPast + "|Msg-Id:1",
	inPast + "|Schedule-TTL:1h", inPast + "|Schedule-Rollup:sub", inPast + "|Schedule-Source:u", "u|Other:y|Msg-Id:2", inPast + "|Schedule-Source:u",
	withPattern + "@every 1h", withPattern + "@yearly", leapDay, withPattern + "1,2 3-5 */9 29 2 *", leapDay + "|Schedule-Time-Zone:Asia/Tokyo",
	withPattern + "@every 999ms", withPattern + "@every 1d", withPattern + "@at soon",
	withPattern + "* * * * *", withPattern + "60 * * * * *", withPattern + "0 0 0 30 2 *",
	withPattern + "0 0 0 * * 7", withPattern + "@never", withPattern + "TZ=UTC 0 0 0 1 1 *", withPattern + "@every 1h|Schedule-Time-Zone:UTC",
	leapDay + "|Schedule-Time-Zone:Mars", leapDay + "|Schedule-Time-Zone:", inFuture + "|Schedule-Time-Zone:UTC",
	"s|Schedule:@yearly", inFuture + "|Schedule-Target:s", inFuture + "|Schedule-Target:*", inFuture + "|Schedule-Target:elsewhere",
	inFuture + "|Schedule-Source:s", inFuture + "|Schedule-Source:t", inFuture + "|Schedule-Source:>", inFuture + "|Schedule-Source:elsewhere",
	inFuture + "|Schedule-TTL:soon", inFuture + "|Schedule-TTL:never", inFuture + "|Schedule-Rollup:all", inFuture + "|Rollup:all", inFuture + "|Rollup:sub",
	"u|Scheduler:s", "u|Schedule-Next:purge", "u|Scheduler:s|Schedule-Next:2200-01-01T00:00:00Z", cancelOf + "u", cancelOf + "*", cancelOf + "t",
	cancelOf + "s|Expected-Last-Subject-Sequence:1|Expected-Last-Subject-Sequence-Subject:s", cancelOf + "s", cancelOf + "s",
	"u|Schedule-Target:t", "u|Schedule:",
}

func TestSchedulesBehaveAlike(t *testing.T) {
	t.Parallel()
	theirs, ours := startNATSWith(t, &natsd.Options{JetStream: true, StoreDir: t.TempDir()}), harness.Start(t, "--nats").Client
	r := &run{t: t, stream: "S", sides: [2]*side{newSide(t, theirs, "S"), newSide(t, ours, "S")}}
	configure := func(verb string, more object) {
		config := object{"name": "S", "subjects": []string{"s", "t", "u"}, "allow_msg_schedules": true, "allow_atomic": true}
		maps.Copy(config, more)
		r.api("STREAM."+verb+".S", config, "config.allow_msg_schedules", "config.allow_rollup_hdrs", "config.deny_purge")
	}
	configure("CREATE", object{"discard": "new"})
	configure("CREATE", object{"allow_msg_schedules": false})
	r.schedule(inFuture, withPattern+"wrong", cancelOf+"s")
	configure("UPDATE", object{"deny_purge": true})
	configure("UPDATE", object{"allow_msg_schedules": false})
	r.schedule(inFuture + "|Schedule-TTL:1h")
	configure("UPDATE", object{"allow_msg_ttl": true})
	r.schedule(scheduleScripts...)
	r.sendBatch("atomic", scenario.AtomicBatch("b", "u", "s Schedule:@yearly Schedule-Target:t")...)
	r.converge("atomic", (*side).lastMessages)
	r.api("STREAM.PURGE.S", object{"filter": "s"}, "purged")
	configure("UPDATE", object{"allow_msg_ttl": true, "sealed": true})
	r.schedule(inFuture)
}

func (r *run) schedule(scripts ...string) {
	for _, script := range scripts {
		parts := strings.Split(script, "|")
		m := &nats.Msg{Subject: parts[0], Data: []byte(script), Header: nats.Header{}}
		for _, part := range parts[1:] {
			name, value, _ := strings.Cut(part, ":")
			m.Header.Set("Nats-"+name, value)
		}
		r.sendBatch(script, m)
		for _, s := range r.sides {
			harness.Eventually(r.t, "the due message", func() bool { return !strings.Contains(s.lastMessages(), "Nats-Schedule:[@at 2020") })
		}
		r.converge(script, (*side).lastMessages)
	}
}

func (s *side) lastMessages() string {
	js, err := jetstream.New(s.nc)
	s.check(err)
	stream, err := js.Stream(s.t.Context(), "S")
	s.check(err)
	text := fmt.Sprintln(stream.CachedInfo().State.Msgs)
	for _, subject := range []string{"s", "t", "u"} {
		if m, err := stream.GetLastMsgForSubject(s.t.Context(), subject); err == nil {
			m.Header.Del("Nats-Schedule-Author")
			text += fmt.Sprintln(subject, m.Sequence, string(m.Data), m.Header)
		}
	}
	return text
}

package simtest

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// pipeline sends requests on one connection without waiting for their answers.
type pipeline struct {
	t       *testing.T
	nc      *nats.Conn
	answers *nats.Subscription
}

func newPipeline(t *testing.T, b *testcluster.Broker) pipeline {
	nc := scenario.DialNATS(t, b)
	answers, err := nc.SubscribeSync("_INBOX.p.*")
	scenario.Must(t, err)
	return pipeline{t, nc, answers}
}

func (p pipeline) send(subject, id, payload string) {
	scenario.Must(p.t, p.nc.PublishRequest(subject, "_INBOX.p."+id, []byte(payload)))
}

func (p pipeline) create(stream, subject string) {
	p.send("$JS.API.STREAM.CREATE."+stream, stream, fmt.Sprintf(`{"name":%q,"subjects":[%q]}`, stream, subject))
}

// receive returns the next n answers by their ids.
func (p pipeline) receive(n int) map[string]string {
	p.t.Helper()
	all := make(map[string]string)
	for range n {
		m, err := p.answers.NextMsg(harness.Patience)
		scenario.Must(p.t, err)
		all[strings.TrimPrefix(m.Subject, "_INBOX.p.")] = string(m.Data)
	}
	return all
}

// onServerAndCluster runs a test with the first broker of both. In the cluster, other brokers run most of its streams.
func onServerAndCluster(t *testing.T, test func(*testing.T, *testcluster.Broker)) {
	for name, o := range map[string]testcluster.Options{"alone": {Alone: true}, "cluster": scenario.Options(3)} {
		t.Run(name, func(t *testing.T) {
			sim.Run(t, func(t *testing.T) { test(t, sim.Start(t, o).Brokers[0]) })
		})
	}
}

func TestStreamCreationsDoNotHoldUpTheirConnection(t *testing.T) {
	onServerAndCluster(t, func(t *testing.T, b *testcluster.Broker) {
		p := newPipeline(t, b)
		thaw := b.FreezeDisk()
		for i := range 20 {
			p.create(fmt.Sprint("S", i), fmt.Sprint("s.", i))
		}
		scenario.Must(t, p.nc.Publish("_INBOX.p.live", []byte("first")))
		scenario.Must(t, p.nc.FlushTimeout(time.Second))
		if got := p.receive(1); got["live"] != "first" {
			t.Errorf("the first message is %v", got)
		}
		thaw()
		for stream, answer := range p.receive(20) {
			if !strings.Contains(answer, `"did_create":true`) {
				t.Errorf("%s: %s", stream, answer)
			}
		}
	})
}

func TestMessagesWaitForTheCreationOfTheirStream(t *testing.T) {
	onServerAndCluster(t, func(t *testing.T, b *testcluster.Broker) {
		p := newPipeline(t, b)
		want := make(map[string]string)
		for i := range 70 { // more than run at once
			p.create(fmt.Sprint("M", i), fmt.Sprint("m.", i))
			want[fmt.Sprint("M", i)] = `"did_create":true`
		}
		p.send("$JS.API.STREAM.NAMES", "names", "")
		want["names"] = `"total":70`
		for i := range 3 { // one for each coordinator
			for kind, test := range map[string]func(stream string) string{
				"P": func(stream string) string { p.send("in."+stream, "after"+stream, "x"); return `"seq":1` },
				"I": func(stream string) string {
					p.send("$JS.API.STREAM.INFO."+stream, "after"+stream, "")
					return `"messages":0`
				},
				"O": func(stream string) string { p.create("after"+stream, "*."+stream); return `"err_code":10065` },
			} {
				stream := fmt.Sprint(kind, i)
				p.create(stream, "in."+stream)
				want[stream] = `"did_create":true`
				want["after"+stream] = test(stream)
			}
		}
		got := p.receive(len(want))
		for id, part := range want {
			if !strings.Contains(got[id], part) {
				t.Errorf("%s: got %s, want %s", id, got[id], part)
			}
		}
	})
}

func TestStreamCreationContinuesAfterItsConnectionCloses(t *testing.T) {
	onServerAndCluster(t, func(t *testing.T, b *testcluster.Broker) {
		p := newPipeline(t, b)
		thaw := b.FreezeDisk()
		for i := range 3 {
			p.create(fmt.Sprint("S", i), fmt.Sprint("s.", i))
		}
		scenario.Must(t, p.nc.Flush())
		p.nc.Close()
		<-time.After(100 * time.Millisecond)
		thaw()
		for i := range 3 {
			scenario.AwaitAnswer(t, b, fmt.Sprint("TOPIC INFO S", i), fmt.Sprintf(`"subjects":"s.%d"`, i))
		}
	})
}

func TestVerboseConnectionWaitsForEachStreamCreation(t *testing.T) {
	onServerAndCluster(t, func(t *testing.T, b *testcluster.Broker) {
		l := b.Line()
		scenario.Request(t, l, `CONNECT {"lang":"go","verbose":true}`, "+OK")
		scenario.Request(t, l, "SUB _INBOX.v 1", "+OK")
		for i := range 3 { // one for each coordinator
			l.Send(fmt.Sprintf("PUB $JS.API.STREAM.CREATE.S%d _INBOX.v 13\r\n{\"name\":\"S%d\"}\r\nPING\r\n", i, i))
			scenario.ExpectLines(t, l, "+OK", "MSG _INBOX.v…", `{"type"…`, "PONG")
		}
	})
}

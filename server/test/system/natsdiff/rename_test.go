package natsdiff

import (
	"fmt"
	"hash/crc32"
	"maps"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	natsd "github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// renaming is the state of a run for subject_transform and republish.
type renaming struct {
	random      *run // draws separately, so that the other steps of a seed do not depend on these options
	subscribers map[*side]*nats.Subscription
	republished map[*side][]string
	hasMoved    bool // messages may be stored under subjects that the stream does not record
}

// drawRenaming adds a random subject_transform and republish to a configuration.
func (r *run) drawRenaming(config object) {
	n := &r.renaming
	if n.random == nil {
		n.random = &run{Rand: rand.New(rand.NewPCG(uint64(crc32.ChecksumIEEE([]byte(r.stream))), 0))}
		n.subscribers = make(map[*side]*nats.Subscription)
		n.republished = make(map[*side][]string)
		r.subscribeToRepublished()
	}
	config["subject_transform"] = oneOf(n.random, nil, nil, object{"src": r.stream + ".a", "dest": r.stream + ".b"},
		object{"src": r.stream + ".*", "dest": "moved." + r.stream + ".{{partition(2,1)}}"})
	transform, _ := config["subject_transform"].(object)
	n.hasMoved = n.hasMoved || transform["src"] == r.stream+".*"
	config["republish"] = oneOf(n.random, nil, object{"dest": "again." + r.stream + ".>"},
		object{"src": r.stream + ".*", "dest": "again." + r.stream + ".$1", "headers_only": true})
	if config["retention"] == "interest" { // as the manual says, nats-server leaves out the messages that no consumer wants
		config["republish"] = nil
	}
}

func (r *run) subscribeToRepublished() {
	for _, s := range r.sides {
		r.renaming.subscribers[s] = s.subscribe("again." + r.stream + ".>")
	}
}

// orRenamed sometimes replaces a subject with a stored one that the stream does not record.
func (r *run) orRenamed(subject string) string {
	transform, _ := r.config["subject_transform"].(object)
	if transform["src"] != r.stream+".*" || r.renaming.random.IntN(3) > 0 {
		return subject
	}
	return fmt.Sprint("moved.", r.stream, ".", r.renaming.random.IntN(2))
}

// compareRepublished waits until both servers have republished the same messages.
func (r *run) compareRepublished() {
	r.t.Helper()
	n := &r.renaming
	// As the manual says, the previous message may be removed here before its sequence is looked up.
	mayLackLast := r.config["max_msgs_per_subject"] == -1 && r.config["allow_rollup_hdrs"] == false &&
		(r.config["max_msgs"] != -1 || r.config["max_bytes"] != -1)
	r.converge("republished", func(s *side) string {
		for pending, _, _ := n.subscribers[s].Pending(); pending > 0; pending-- {
			m, err := n.subscribers[s].NextMsg(harness.Patience)
			s.check(err)
			_, err = time.Parse(time.RFC3339Nano, m.Header.Get("Nats-Time-Stamp"))
			s.check(err)
			m.Header.Del("Nats-Time-Stamp")
			if mayLackLast {
				m.Header.Del("Nats-Last-Sequence")
			}
			n.republished[s] = append(n.republished[s], fmt.Sprintf("%s %q %v", m.Subject, m.Data, m.Header))
		}
		return strings.Join(n.republished[s], "\n")
	})
}

func TestRenamingConfigurationsBehaveAlike(t *testing.T) {
	t.Parallel()
	theirs, ours := startNATSWith(t, &natsd.Options{JetStream: true, StoreDir: t.TempDir()}), harness.Start(t, "--nats").Client
	r := &run{t: t, stream: "S", sides: [2]*side{newSide(t, theirs, "S"), newSide(t, ours, "S")}}
	moved := object{"src": "s.>", "dest": "moved.>"}
	for _, more := range []object{
		{"subject_transform": moved}, {"subject_transform": object{"dest": "moved.>"}}, {"subject_transform": object{"src": "s.a"}},
		{"subject_transform": object{"src": "s..a", "dest": "x"}}, {"subject_transform": object{"src": "s.>", "dest": "x"}},
		{"subject_transform": object{"src": "s.*", "dest": "{{other(1)}}"}}, {"subject_transform": object{"src": "s.*", "dest": "x.$2"}},
		{"republish": object{"dest": "again.>"}}, {"republish": object{"src": "other.>", "dest": "again.>"}}, {"republish": object{"src": "s.a"}},
		{"republish": object{"dest": ">"}}, {"republish": object{"src": "s.*", "dest": "s.$1.x"}}, {"republish": object{"src": "s.*", "dest": "$1.x"}},
		{"republish": object{"dest": "again"}}, {"republish": object{"src": "s..a", "dest": "x"}}, {"republish": object{"src": "s.*", "dest": "x.*"}},
		{"subject_transform": moved, "republish": object{"src": ">", "dest": ">"}},
	} {
		config := object{"name": "S", "subjects": []string{"s.>"}}
		maps.Copy(config, more)
		if r.api("STREAM.CREATE.S", config, "config.subject_transform", "config.republish") {
			r.api("STREAM.CREATE.S", config, "config.name")
			r.api("STREAM.DELETE.S", nil, "success")
		}
	}
}

func TestSchedulesAndBatchesAreRenamedAlike(t *testing.T) {
	t.Parallel()
	theirs, ours := startNATSWith(t, &natsd.Options{JetStream: true, StoreDir: t.TempDir()}), harness.Start(t, "--nats").Client
	r := &run{t: t, stream: "S", sides: [2]*side{newSide(t, theirs, "S"), newSide(t, ours, "S")}}
	r.api("STREAM.CREATE.S", object{
		"name": "S", "subjects": []string{"s.*"}, "allow_atomic": true, "allow_msg_schedules": true,
		"subject_transform": object{"src": "s.*", "dest": "moved.$1"},
	}, "config.name")
	const expected, expectedOf = "Nats-Expected-Last-Subject-Sequence", "Nats-Expected-Last-Subject-Sequence-Subject"
	for _, m := range []nats.Msg{
		{Subject: "s.a", Header: nats.Header{"Nats-Batch-Id": {"b"}, "Nats-Batch-Sequence": {"1"}}},
		{Subject: "s.b", Header: nats.Header{"Nats-Batch-Id": {"b"}, "Nats-Batch-Sequence": {"2"}, "Nats-Batch-Commit": {"1"}}},
		{Subject: "s.a", Header: nats.Header{expected: {"0"}}},
		{Subject: "s.a", Header: nats.Header{expected: {"1"}, "Nats-Rollup": {"sub"}}},
		{Subject: "s.c", Header: nats.Header{expected: {"2"}, expectedOf: {"s.b"}}},
		{Subject: "s.c", Header: nats.Header{expected: {"2"}, expectedOf: {"moved.b"}}},
		{Subject: "s.later", Header: nats.Header{"Nats-Schedule": {"@at 2020-01-01T00:00:00Z"}, "Nats-Schedule-Target": {"moved.due"}}},
		{Subject: "s.later", Header: nats.Header{"Nats-Schedule": {"@at 2020-01-01T00:00:00Z"}, "Nats-Schedule-Target": {"s.due"}}},
	} {
		r.both(fmt.Sprint(m.Subject, m.Header), func(s *side) string { return pick(s.request(m.Subject, m.Header, nil).Data, "seq") })
	}
	for _, s := range r.sides {
		harness.Eventually(t, "the schedule is due", func() bool { return s.api("STREAM.INFO.S", nil, "state.last_seq") == "state.last_seq=6" })
	}
	r.converge("subjects", func(s *side) string { return s.api("STREAM.INFO.S", object{"subjects_filter": ">"}, "state.subjects") })
}

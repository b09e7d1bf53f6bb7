package natsdiff

import (
	"encoding/json"
	"fmt"
	"slices"

	"github.com/nats-io/nats.go"

	"github.com/trunkline-mq/trunkline/protocol/address"
)

// skipIfOracleIsWrong ends a seed in which the counts of nats-server contradict the messages that it returns, as they do
// after about one in 100 purges. Only nats-server is asked, so this hides no fault of the other server.
func (r *run) skipIfOracleIsWrong() {
	if r.consumers == nil {
		return
	}
	if contradiction := r.findContradiction(r.sides[0]); contradiction != "" {
		r.t.Skip("nats-server contradicts itself: ", contradiction)
	}
}

func (r *run) findContradiction(s *side) string {
	var stream nats.StreamInfo
	s.decode("STREAM.INFO."+r.stream, &stream)
	subjects := make(map[uint64]string) // subject of each stored message
	first := stream.State.LastSeq + 1
	for seq := stream.State.LastSeq; seq > 0; seq-- {
		var found struct{ Message *struct{ Subject string } }
		s.check(json.Unmarshal(s.request("$JS.API.STREAM.MSG.GET."+r.stream, nil, encode(object{"seq": seq})).Data, &found))
		if found.Message != nil {
			subjects[seq] = found.Message.Subject
			first = seq
		}
	}
	if stream.State.LastSeq > 0 && (stream.State.Msgs != uint64(len(subjects)) || stream.State.FirstSeq != first) {
		return fmt.Sprintf("it reports %+v, and returns %v", stream.State, subjects)
	}
	for name := range r.consumers {
		var info nats.ConsumerInfo
		s.decode("CONSUMER.INFO."+r.stream+"."+name, &info)
		pending := pendingSubjects(info, subjects)
		isWrong := int(info.NumPending) != len(pending)
		if info.Config.DeliverPolicy == nats.DeliverLastPerSubjectPolicy { // at least one message of each subject is pending
			isWrong = int(info.NumPending) < len(slices.Compact(pending))
		}
		if isWrong {
			return fmt.Sprintf("%s has num_pending=%d after %d, and the stream returns %v", name, info.NumPending, info.Delivered.Stream, subjects)
		}
	}
	return ""
}

// pendingSubjects returns the sorted subjects of the messages after a consumer's position that match its filters.
func pendingSubjects(info nats.ConsumerInfo, subjects map[uint64]string) (all []string) {
	filters := info.Config.FilterSubjects
	if info.Config.FilterSubject != "" {
		filters = []string{info.Config.FilterSubject}
	}
	for seq, subject := range subjects {
		matches := func(filter string) bool { return address.Match(filter, subject) }
		if seq > info.Delivered.Stream && (len(filters) == 0 || slices.ContainsFunc(filters, matches)) {
			all = append(all, subject)
		}
	}
	slices.Sort(all)
	return all
}

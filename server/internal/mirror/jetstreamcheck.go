package mirror

import (
	"context"
	"fmt"
	"slices"

	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/catalog/mirroring"
)

func (js *jetStreamSource) Survey(ctx context.Context, s *Survey) error {
	s.Notes = append(s.Notes, "JetStream's API lists no users or permissions; take them from the source's configuration")
	if js.isTrunkline {
		s.Notes = append(s.Notes, "only some records were examined for keys and headers that change in the copy, such as those of Kafka producers; "+
			"trunkline mirror info reports every stream in which that has happened")
	}
	for i := range s.Topics {
		if d := &s.Topics[i]; d.Error == "" {
			d.Bytes = js.streams[d.Name].state.Bytes
			d.fail(js.surveyMessages(ctx, d))
			d.fail(js.surveyConsumers(ctx, d, s))
		}
	}
	return nil
}

// sampledMessages is the number of newest sequences of a Trunkline's stream that a check reads.
const sampledMessages = 16

// surveyMessages reads the first message, which shows a missing permission. At a Trunkline it also looks for records that
// would be altered: among the newest, and among those without a subject, which Kafka producers write.
func (js *jetStreamSource) surveyMessages(ctx context.Context, d *SurveyedTopic) error {
	source := js.streams[d.Name]
	state := &source.state
	details := source.details
	starts := []record.Offset{state.start()}
	for off := max(state.Last-sampledMessages, state.start()+1); details != nil && off < state.Last; off++ {
		starts = append(starts, off)
	}
	found, err := js.get(ctx, d.Name, ">", starts)
	if err != nil || details == nil {
		return err
	}
	direct, err := js.get(ctx, d.Name, d.Name, starts[:1])
	if err != nil {
		d.Notes = append(d.Notes, "the search for records of Kafka producers has failed: "+err.Error())
	}
	if slices.ContainsFunc(append(found, direct...), func(m *message) bool { return m != nil && m.isAltered() }) {
		d.Notes = append(d.Notes, mirroring.AlteredRecords)
	}
	if details.HasOpenTransaction {
		d.Notes = append(d.Notes, fmt.Sprintf("the messages from sequence %d on are copied only after an open transaction has ended", state.Last+1))
	}
	return nil
}

func (js *jetStreamSource) surveyConsumers(ctx context.Context, d *SurveyedTopic, s *Survey) error {
	source := js.streams[d.Name]
	state := &source.state
	all, err := js.listConsumers(ctx, d.Name, source)
	if err != nil {
		return err
	}
	d.Notes = append(d.Notes, all.notes(source)...)
	hasHidden := all.others.HiddenConsumers > 0 || state.Consumers > source.listedConsumers
	if hasHidden && source.stream.Retention() == catalog.RetentionInterest {
		s.Groups = append(s.Groups, SurveyedGroup{Name: "(hidden)", Topic: d.Name, Lag: -1, Error: "stream " + d.Name + ": " + hiddenInterest})
	} else if hasHidden {
		s.Notes = append(s.Notes, "stream "+d.Name+": "+hiddenConsumers)
	}
	if all.others.Hidden > 0 {
		s.Groups = append(s.Groups, SurveyedGroup{Name: "(hidden)", Topic: d.Name, Lag: -1, Error: "stream " + d.Name + ": " + hiddenGroups})
	}
	for _, name := range all.others.Groups {
		s.Groups = append(s.Groups, SurveyedGroup{Name: name, Topic: d.Name, Lag: -1, Error: otherGroup})
	}
	for _, c := range all.consumers {
		next, err := js.resumeAt(ctx, d.Name, source, &c)
		if err != nil {
			return err
		}
		g := SurveyedGroup{Name: c.Name, Topic: d.Name, Lag: int64(max(state.Last-next, 0))}
		if c.refusal != nil {
			g.Error = c.refusal.Description
		}
		d.Notes = append(d.Notes, c.notes...)
		s.Groups = append(s.Groups, g)
	}
	return nil
}

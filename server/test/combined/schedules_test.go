package combined

import (
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/server/test/combined/model"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
)

// scheduleToken and the id of its message are the last token in the subject of a schedule. The schedule is a record too,
// with the negative id.
const scheduleToken = "later"

func hasSchedules(k *kind) bool { return k.stream["allow_msg_schedules"] == true }

// publishSchedule has a record stored at once, or during the next steps. Many wait for 8 s, so that a step can cancel them.
func publishSchedule(c *call, drafts []*draft) (int64, error) {
	due := drafts[0]
	due.Scheduled = true
	schedule := *due
	schedule.Scheduled = false
	schedule.Expires = true
	schedule.ID = -due.ID
	schedule.Subject = fmt.Sprint(c.topic.prefix, scheduleToken, due.ID)
	schedule.Key = schedule.Subject
	schedule.Headers = maps.Clone(due.Headers)
	c.topic.Write(schedule.Write)

	headers := textHeaders(&schedule)
	delete(headers, "Key")
	headers["Nats-Schedule"] = "@at " + time.Now().Add(time.Millisecond<<min(c.number%20, 13)).Format(time.RFC3339Nano)
	headers["Nats-Schedule-Target"] = due.Subject
	return c.library().publish(schedule.Subject, headers, due.Value)
}

type listedSchedule struct{ Subject, Error string }

func (c *call) schedules() ([]listedSchedule, error) {
	var list struct{ Schedules []listedSchedule }
	err := c.query("SCHEDULE LIST "+c.topic.name, &list)
	return list.Schedules, err
}

func cancelSchedule(c *call) error {
	all, err := c.schedules()
	switch {
	case err != nil:
		return err
	case len(all) == 0:
		return errNothingToDo
	}
	return c.cancel(all[c.number%len(all)].Subject)
}

func (c *call) cancel(subject string) error {
	var result struct{ Cancelled bool }
	err := c.query(fmt.Sprint("SCHEDULE CANCEL ", c.topic.name, " ", subject), &result)
	c.notef("%s: %t", subject, result.Cancelled)
	if c.outcome(err) != model.Forbidden {
		c.topic.Cancel(int(number(strings.TrimPrefix(subject, c.topic.prefix+scheduleToken))), result.Cancelled)
	}
	return err
}

// checkSchedules returns an error while schedules wait. It cancels those whose authors have lost their rights.
func checkSchedules(c *call) error {
	all, err := c.schedules()
	if err != nil || len(all) == 0 {
		return ignore(err, "UNKNOWN_TOPIC")
	}
	for _, s := range all {
		isRevoked := (c.rights[operator] == 0 || c.hasOrphans) && strings.Contains(s.Error, "user "+operator.name)
		if isRevoked {
			_ = c.cancel(s.Subject) // it is retried
		}
	}
	return fmt.Errorf("these schedules wait: %v", all)
}

func TestRestoreElsewhereKeepsTheNextTimeAndTheAuthor(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		stream := newTopic(filter(kinds, hasSchedules)[0], 1)
		w := newWorld(t, plan{brokers: 3, topics: []*topic{stream}, users: []*user{operator}}, &journal{})
		defer w.close()
		w.setUp()
		c := w.asAdmin(stream)
		defer c.close()
		c.user = operator
		_, err := c.library().publish("s1.own", map[string]string{"Nats-Schedule": "@every 30s", "Nats-Schedule-Target": "s1.a"}, nil)
		scenario.Must(t, err)
		pause(31 * time.Second)
		scenario.Must(t, c.api("STREAM.MSG.DELETE.t1", object{"seq": 2}, nil))
		c.user = admin
		scenario.Must(t, backUp(c))
		c.close()
		w.close()
		w.startCluster()
		w.insist(stream, "restore", restoreTopic)
		for want, wait := range []time.Duration{2 * time.Second, 30 * time.Second} {
			pause(wait)
			due, err := c.library().messages("t1", "s1.a", nil)
			if err != nil || len(due) != want {
				t.Fatalf("%d messages, want %d: %v", len(due), want, err)
			}
		}
	})
}

package combined

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/clients/cli/clitest"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/server/test/combined/model"
)

func (w *world) misreportf(t *topic, format string, args ...any) {
	w.report(t, model.Violation{Symptom: model.Misreported, Detail: fmt.Sprintf(format, args...)})
}

// isQuiet reports whether the numbers that the cluster reports must be exact.
func (w *world) isQuiet() bool { return w.isCalm() && !w.doubtful && len(w.transactions) == 0 }

// pendingCounts is a part of CONSUMER.INFO.
type pendingCounts struct {
	Waiting  int `json:"num_pending"`
	InFlight int `json:"num_ack_pending"`
	Config   struct {
		Policy string `json:"deliver_policy"`
	}
}

// checkPendingCounts compares the numbers of CONSUMER.INFO, GROUP LAG and JSZ with the jobs that workers must still get.
func checkPendingCounts(c *call) error {
	t := c.topic
	if !c.isQuiet() {
		return errNothingToDo
	}
	pause(100 * time.Millisecond) // the coordinator may be at another broker than the log
	var consumer pendingCounts
	var group answer.Lag
	if err := cmp.Or(c.api("CONSUMER.INFO."+t.name+".workers", nil, &consumer), c.query("GROUP LAG "+t.workers(), &group)); err != nil {
		return err
	}
	least, most := 0, 0
	for _, log := range t.logs {
		certain, possible := log.Unfinished()
		least += certain
		most += possible
	}
	pending := consumer.Waiting + consumer.InFlight
	countsOffsets := t.mayTransact || t.kind.limits.Compacted || t.kind.volatile || hasSchedules(t.kind)
	isTooLow := pending < least || group.Lag < int64(least) && group.UnknownPartitions == 0
	isTooHigh := max(pending, int(group.Lag)) > most && !countsOffsets
	if isTooLow || isTooHigh {
		c.misreportf(t, "%d to %d jobs are unfinished, but the consumer has %+v, and the group %+v", least, most, consumer, group)
	}
	c.notef("%d of %d to %d", pending, least, most)
	monitored, err := c.monitoredPending()
	if err == nil && (monitored < least || monitored > most && !countsOffsets) {
		c.misreportf(t, "%d to %d jobs are unfinished, but JSZ has %d", least, most, monitored)
	}
	return nil
}

// monitor sends the request of a NATS monitoring tool to the broker of this call, as an administrator.
func (c *call) monitor(page, options string, into any) error {
	operator := c.asAdmin(c.topic)
	defer operator.close()
	operator.entry = c.entry
	got := struct {
		Server struct{ ID string }
		Data   any
	}{}
	ask := func(subject, body string) error {
		answer, err := operator.library().request("$SYS.REQ."+subject, nil, []byte(body))
		if err != nil {
			return err
		}
		return json.Unmarshal(answer, &got)
	}
	if err := ask("USER.INFO", ""); err != nil {
		return err
	}
	got.Data = into
	return ask("SERVER."+got.Server.ID+"."+page, options)
}

// monitoredPending returns the number of unfinished jobs that NATS's monitoring tools show for the workers.
func (c *call) monitoredPending() (int, error) {
	var page struct {
		Missing  []string
		Accounts []struct {
			Streams []struct {
				Name      string
				Consumers []struct {
					Name string
					pendingCounts
				} `json:"consumer_detail"`
			} `json:"stream_detail"`
		} `json:"account_details"`
	}
	if err := c.monitor("JSZ", `{"accounts":true,"streams":true,"consumer":true}`, &page); err != nil {
		return 0, err
	}
	if len(page.Missing) > 0 || len(page.Accounts) == 0 {
		return 0, errNothingToDo
	}
	for _, stream := range page.Accounts[0].Streams {
		for _, consumer := range stream.Consumers {
			if stream.Name == c.topic.name && consumer.Name == "workers" {
				return consumer.Waiting + consumer.InFlight, nil
			}
		}
	}
	return 0, nil
}

// declareSecondQueue lets a share consumer or a JetStream application declare a queue, whichever comes first. Nobody works on
// the queue, so all records are pending if it says that it delivers all.
func declareSecondQueue(c *call) error {
	t := c.topic
	if c.number%3 == 0 {
		_, err := c.joinShareGroup(t.name + ":second")
		return err
	}
	config := object{"durable_name": "second", "ack_policy": "explicit", "deliver_policy": []string{"all", "all", "new"}[c.number/3%3]}
	var consumer pendingCounts
	err := c.api("CONSUMER.CREATE."+t.name+".second", object{"stream_name": t.name, "config": config}, &consumer)
	if err != nil && strings.Contains(err.Error(), "deliver") { // it has the other policy
		return errNothingToDo
	}
	if err != nil || consumer.Config.Policy != "all" || !c.isQuiet() {
		return err
	}
	pause(100 * time.Millisecond)
	if err := c.api("CONSUMER.INFO."+t.name+".second", nil, &consumer); err != nil {
		return err
	}
	required := 0
	for _, log := range t.logs {
		required += len(log.Required())
	}
	if consumer.Waiting < required {
		c.misreportf(t, "a consumer delivers all of %d records, but has %d pending", required, consumer.Waiting)
	}
	return nil
}

// diagnose returns the warnings and failures of trunkline doctor.
func (c *call) diagnose() ([]answer.Finding, error) {
	ctx, cancel := context.WithTimeout(c.t.Context(), progressTimeout)
	defer cancel()
	client, err := c.dialClient(ctx)
	if err != nil {
		return nil, err
	}
	defer func() { _ = client.Close() }() // the command has its outcome
	findings := clitest.Examine(ctx, client)
	return filter(findings, func(f answer.Finding) bool { return f.State == answer.FindingWarn || f.State == answer.FindingFail }), nil
}

// checkDiagnosis checks that doctor does not approve of a cluster in which a broker has been down for longer than its session.
func checkDiagnosis(c *call) error {
	isDown := slices.ContainsFunc(c.cluster.Brokers, c.isDown)
	if isDown {
		pause(2 * c.cluster.Options.Session)
	}
	c.entry = c.asAdmin(c.topic).entry
	if isDown {
		c.checkDoctorFinds("broker", "a broker is down")
		var health struct{ Status string }
		if err := c.monitor("HEALTHZ", "", &health); err == nil && health.Status == "ok" {
			c.misreportf(c.topic, "a broker is down, but HEALTHZ is ok")
		}
	}
	faults, err := c.diagnose()
	c.notef("%d faults", len(faults))
	return err
}

// checkDoctorFinds checks that a warning or a failure has a word, unless doctor cannot connect.
func (c *call) checkDoctorFinds(word, cause string) {
	faults, err := c.diagnose()
	hasWord := func(f answer.Finding) bool { return strings.Contains(f.Check+f.What, word) }
	if err == nil && !slices.ContainsFunc(faults, hasWord) {
		c.misreportf(c.topic, "%s, but doctor finds %+v", cause, faults)
	}
}

// keepAdvice matches the command with which doctor offers to keep the copy of a deleted topic.
var keepAdvice = regexp.MustCompile(`trunkline mirror promote (\S+) (\S+) --force`)

// followDoctor keeps or deletes the copies about which the standby's doctor warns, and repairs work without an owner.
func followDoctor(c *call) error {
	c.settle()
	c.repairOwners()
	s := c.standby
	if s == nil {
		return nil
	}
	c.tendStandby()
	s.insist(c.topic, "follow doctor", func(operator *call) error {
		faults, err := operator.diagnose()
		for _, f := range faults {
			match := keepAdvice.FindStringSubmatch(f.Fix)
			if match == nil {
				continue
			}
			command := "TOPIC DELETE " + match[2]
			if c.number%3 > 0 {
				command = fmt.Sprintf("MIRROR PROMOTE %s %s force=true", match[1], match[2])
				s.promotedKept = append(s.promotedKept, match[2])
				c.retired = filter(c.retired, func(name string) bool { return name != match[2] })
			}
			c.notef("%s", command)
			err = cmp.Or(err, operator.command("%s", command))
		}
		return err
	})
	return nil
}

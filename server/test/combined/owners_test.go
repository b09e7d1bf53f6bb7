package combined

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/server/test/combined/model"
)

// removeOwner removes the operator, and adds a new user with that name. The work of the old user stays stopped until an audit.
func removeOwner(c *call) error {
	if c.rights[operator] == 0 {
		return errNothingToDo
	}
	c.settle()
	owned := c.giveWorkToOperator()
	former := &call{world: c.world, step: c.step}
	former.user = operator
	defer former.close()
	former.text()
	c.strikeAgain()
	var response frame
	c.insist(c.topic, "remove the user", func(c *call) (err error) {
		response, err = c.text().ask("USER DELETE " + operator.name)
		return ignore(err, "UNKNOWN_USER") // an earlier attempt has succeeded
	})
	isComplete := response.line != "" && !strings.Contains(response.line, " unchecked=")
	for _, name := range owned {
		if isComplete && !strings.Contains(response.line+" ", "="+name+" ") {
			c.misreportf(c.topic, "the removed user owns %s, but the response is %q", name, response.line)
		}
	}
	c.hasOrphans = true
	c.hasRemovedOwner = true
	c.doubtful = true
	c.settle()
	clear(c.pool)
	c.addUser(operator)
	if former.command("GET %s 1", c.topic.log()) == nil {
		c.report(c.topic, model.Violation{Symptom: model.Unauthorised, Detail: "a connection has outlasted its user"})
	}
	for _, t := range c.topics {
		t.repeatable = nil // a producer id belongs to its user
	}
	c.doubtful = true // until all brokers have the new user
	c.settle()
	if len(owned) == 0 {
		return errNothingToDo
	}
	c.checkWorkHasStopped(owned)
	return nil
}

// checkWorkHasStopped checks that doctor names the work of the removed user, and that the new user does not inherit it.
func (c *call) checkWorkHasStopped(owned []string) {
	c.insist(c.topic, "look for work without an owner", func(c *call) error {
		faults, err := c.diagnose()
		for _, name := range owned {
			isNamed := func(f answer.Finding) bool { return f.Check == "owners" && strings.Contains(f.What, " "+name+" ") }
			if err == nil && !slices.ContainsFunc(faults, isNamed) {
				c.misreportf(c.topic, "%s has no owner, but doctor finds %+v", name, faults)
			}
		}
		return err
	})
	for _, t := range c.origins() {
		c.perform(step{action: writers[0], topic: t, user: admin, shape: ordinary, key: c.key})
		c.row = c.action.name
		pause(time.Second)
		c.insist(t, "read the stream with a source", func(c *call) error {
			stored, err := c.get(t.collectorName())
			if slices.Contains(model.IDs(stored), c.lastID) {
				c.report(t, model.Violation{Symptom: model.Unauthorised, Detail: "the source of a removed user has copied a record"})
			}
			return err
		})
	}
}

// giveWorkToOperator returns the names of the streams and groups that the operator then owns.
func (w *world) giveWorkToOperator() (names []string) {
	for _, t := range w.topics {
		if t.has(withSource) {
			w.insist(t, "give the source to the operator", func(c *call) error {
				c.user = operator
				changed := t.collectorConfig() // an unchanged configuration would keep the present owner
				changed["republish"] = object{"src": ">", "dest": republishedPrefix + ">"}
				return cmp.Or(c.api("STREAM.UPDATE."+t.collectorName(), changed, nil), adoptCollector(c))
			})
			names = append(names, t.collectorName())
		}
		if t.has(withWorkers) {
			w.insist(t, "give the dead letters to the operator", func(c *call) error {
				c.user = operator
				return adoptDeadLetters(c)
			})
			names = append(names, t.workers())
		}
	}
	return names
}

func adoptDeadLetters(c *call) error {
	return c.command("GROUP ALTER %s dead_letter=%s", c.topic.workers(), c.topic.deadLetters())
}

// repairOwners gives the administrator the work that doctor reports as stopped. Any other stopped work stalls a later check.
func (w *world) repairOwners() {
	if !w.hasOrphans && (w.tokens[operator] == "" || w.rights[operator] != 0) {
		return
	}
	w.insist(w.topics[0], "repair the owners", func(c *call) error {
		faults, err := c.diagnose()
		faults = filter(faults, func(f answer.Finding) bool { return f.Check == "owners" })
		for _, f := range faults {
			for _, t := range w.topics {
				if strings.Contains(f.What, "stream "+t.collectorName()+" ") {
					w.insist(t, "become the owner of the source", adoptCollector)
				}
				if strings.Contains(f.What, "group "+t.workers()+" ") {
					w.insist(t, "become the owner of the dead letters", adoptDeadLetters)
				}
			}
			w.logf(nil, "doctor", "%s", f.What)
		}
		return err
	})
}

package recordcmd

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/admin/words"
	"github.com/trunkline-mq/trunkline/protocol/address"
)

// scheduleReaders has the names of the consumers that get schedules.
type scheduleReaders struct {
	early   []string // these also get the due messages, so they would run each job at once
	holding []string // these get only the schedules
}

// findScheduleReaders examines the consumers of a stream. targets has the target for each subject of schedules.
func findScheduleReaders(ctx context.Context, c *trunkline.Client, stream string, targets map[string]string) (r scheduleReaders, _ error) {
	var list struct {
		Consumers []struct {
			Name   string
			Config struct {
				Filter  string   `json:"filter_subject"`
				Filters []string `json:"filter_subjects"`
			}
		}
	}
	text, err := askAPI(ctx, c, "CONSUMER.LIST."+stream, map[string]any{})
	if err == nil {
		err = json.Unmarshal(text, &list)
	}
	for _, consumer := range list.Consumers {
		filters := consumer.Config.Filters
		if len(filters) == 0 {
			filters = []string{cmp.Or(consumer.Config.Filter, ">")}
		}
		r.add(consumer.Name, filters, targets)
	}
	return r, err
}

func (r *scheduleReaders) add(name string, filters []string, targets map[string]string) {
	selects := func(pattern string) bool {
		return slices.ContainsFunc(filters, func(filter string) bool { return address.Match(filter, withID(pattern, "id")) })
	}
	getsSchedules := false
	for subject, target := range targets {
		if selects(subject) && selects(target) {
			r.early = append(r.early, name)
			return
		}
		getsSchedules = getsSchedules || selects(subject)
	}
	if getsSchedules {
		r.holding = append(r.holding, name)
	}
}

// check returns an error if a stream with a retention policy would drop a schedule before it is due.
func (r *scheduleReaders) check(stream, retention, pattern string) error {
	switch {
	case retention == "interest" && len(r.holding) == 0:
		return fmt.Errorf("%s is an interest stream, and would drop the schedule; first add a consumer that selects only %s and acknowledges nothing",
			stream, pattern)
	case retention == "workqueue" && len(r.early) > 0:
		return fmt.Errorf("these consumers of the work queue %s would run the job at once, and drop its schedule: %s; "+
			"first give them a filter that selects only the targets", stream, words.Some(r.early))
	}
	return nil
}

package catalog

import (
	"encoding/json"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/admin/request/bridging"
)

// Retention is a stream's rule for deleting messages, with JetStream's names.
type Retention string

// The rules. With interest and workqueue, acknowledgements delete messages.
const (
	RetentionLimits   Retention = "limits"
	RetentionInterest Retention = "interest"
	RetentionWork     Retention = "workqueue"
)

// Retention returns the rule of a topic. It is RetentionLimits if JetStream's API has not created the topic.
func (t *Topic) Retention() Retention {
	var stream struct {
		Config struct {
			Retention Retention `json:"retention"`
		} `json:"config"`
	}
	if len(t.Stream) == 0 || json.Unmarshal(t.Stream, &stream) != nil || stream.Config.Retention == "" {
		return RetentionLimits
	}
	return stream.Config.Retention
}

// IsQueue reports whether acknowledgements delete the topic's records. Its limits then count only the other records.
func (t *Topic) IsQueue() bool { return t.Retention() != RetentionLimits }

// Lineage returns Bridging, with the topic that a standby has copied among its ancestors.
func (t *Topic) Lineage() bridging.Topic {
	id, ok := strings.CutPrefix(t.Mirror.Source, t.Mirror.Cluster+"/")
	if !ok || t.Mirror.Cluster == "" {
		return t.Bridging
	}
	return t.Bridging.WithAncestor(bridging.Ancestor{ID: id, Ends: t.Mirror.Ends})
}

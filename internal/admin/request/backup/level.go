package backup

import (
	"slices"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
)

const (
	// LevelMin is the level that release 0.7.0 reports for a restore. A server with a lower one would misread a run.
	LevelMin = 9
	// Level11 is the level of this release, which the functions in this file check.
	Level11 = 11
)

// RestoreCheck is the result of RESTORE CHECK for a plan with a level.
type RestoreCheck struct {
	Level    int      `json:"level"`
	Warnings []string `json:"warnings,omitempty"` // about records that the restored topics will lack

	// IsOpen means that the plan has the first users of the server. The client must then send its topics with USERS instead
	// of END, because that step ends its session, and the topics must stay hidden until then.
	IsOpen bool `json:"open,omitempty"`
}

// NeedsLevel11 reports whether release 0.7.0 refuses the subjects of a topic, or the settings of its partitioner.
func (t *Topic) NeedsLevel11() bool {
	return setting.SubjectsNeedLevel11(t.Settings["subjects"]) || t.Settings[setting.PartitionerKey] != ""
}

// HasUndecided reports whether a log has records that release 0.7.0 would restore, although the run leaves them out.
func (t *Topic) HasUndecided() bool {
	return slices.ContainsFunc(t.Logs, func(l Log) bool { return len(l.Undecided) > 0 })
}

// NeedsLevel11 reports whether release 0.7.0 refuses the settings of a group.
func (g *Group) NeedsLevel11() bool {
	set, _ := group.ParseSettings(g.Settings) // the server reports invalid settings
	return g.Damage != "" || set.Level11Setting() != ""
}

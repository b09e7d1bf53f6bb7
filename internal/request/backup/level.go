package backup

import (
	"bytes"
	"encoding/json"
	"slices"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/access"
	"github.com/trunkline-mq/trunkline/internal/group"
	"github.com/trunkline-mq/trunkline/internal/setting"
)

// Level7 is the level of the cluster, or the format of a single server, that follows the third release.
const Level7 = 7

// Level8 follows the fourth release.
const Level8 = 8

// Level9 follows the fifth release.
const Level9 = 9

// Level11 follows release 0.7.0. No backup needs level 10.
const Level11 = 11

// RestoreCheck is the result of RESTORE CHECK for a plan with a level. Versions before Level7 return none.
type RestoreCheck struct {
	Level    int      `json:"level"`
	Warnings []string `json:"warnings,omitempty"` // about records that the restored topics will lack

	// IsOpen means that the plan has the first users of the server. The client must then send its topics with USERS instead
	// of END, because that step ends its session, and the topics must stay hidden until then.
	IsOpen bool `json:"open,omitempty"`
}

// level9Opening begins the array of a user that needs Level9. Servers at Level7 and Level8 remove only the brackets, so
// they cannot parse the rest.
const level9Opening = "[9,"

// WrapUser puts a user that needs Level7 into an array, which earlier servers refuse to restore. They would drop its
// denials, and an earlier CLI does not raise the format of the run.
func WrapUser(text json.RawMessage) json.RawMessage {
	var u access.User
	_ = json.Unmarshal(text, &u) // the caller has encoded it
	opening := "["
	if u.Level9Feature() != "" {
		opening = level9Opening
	}
	return slices.Concat([]byte(opening), text, []byte("]"))
}

// UnwrapUser returns the object of a user, whether or not it is wrapped.
func UnwrapUser(text json.RawMessage) json.RawMessage {
	return bytes.Trim(bytes.TrimPrefix(text, []byte(level9Opening)), "[]")
}

// UserNeedsLevel7 reports whether a user is wrapped.
func UserNeedsLevel7(text json.RawMessage) bool { return bytes.HasPrefix(text, []byte("[")) }

// UserNeedsLevel9 reports whether a user is wrapped for Level9.
func UserNeedsLevel9(text json.RawMessage) bool { return bytes.HasPrefix(text, []byte(level9Opening)) }

// NeedsLevel7 reports whether earlier versions would restore a topic with another meaning.
func (t *Topic) NeedsLevel7() bool {
	config := setting.ParseStream(t.Stream).Config
	return config.Schedules || config.Atomic || t.UsesTransactions()
}

// NeedsLevel8 is NeedsLevel7 for the next level.
func (t *Topic) NeedsLevel8() bool {
	return t.Attached || t.UsesTransactions() && setting.ParseStream(t.Stream).Exact != ""
}

// NeedsLevel9 is NeedsLevel8 for the next level.
func (t *Topic) NeedsLevel9() bool {
	stream := setting.ParseStream(t.Stream)
	return stream.Level9Feature() != ""
}

// NeedsLevel7 reports whether earlier versions would misread the state of a group, or take its owner's id for a name.
func (g *Group) NeedsLevel7() bool {
	var consumer struct {
		Owner string `json:"owner"`
	}
	_ = json.Unmarshal(g.Consumer, &consumer) // most groups have none
	return g.State.NeedsLevel7() || strings.Contains(g.Owner+consumer.Owner, "#")
}

// NeedsLevel8 reports whether earlier versions refuse the settings of a group.
func (g *Group) NeedsLevel8() bool {
	return g.Settings[group.SessionSetting] != "" || g.Settings[group.HeartbeatSetting] != ""
}

// NeedsLevel9 reports whether earlier versions would ignore the priority policy of a consumer, or misread a share group.
func (g *Group) NeedsLevel9() bool {
	var consumer struct {
		Config struct {
			Policy string `json:"priority_policy"`
		} `json:"config"`
	}
	_ = json.Unmarshal(g.Consumer, &consumer) // most groups have none
	return consumer.Config.Policy != "" || group.IsShareGroupOnly(g.Name, g.Settings)
}

// VoidUnknownSchedules turns the schedules of a run from an earlier CLI into plain messages, and reports whether there
// may be any. Such a run lacks Schedules.From, below which a client may have written any author.
func (t *Topic) VoidUnknownSchedules() (mayHaveAny bool) {
	if !setting.ParseStream(t.Stream).Config.Schedules {
		return false
	}
	for i, l := range t.Logs {
		if l.Schedules.Cluster == "" && l.End > l.Start {
			t.Logs[i].Schedules = Schedules{From: l.End}
			mayHaveAny = true
		}
	}
	return mayHaveAny
}

// NeedsLevel11 reports whether earlier versions refuse the subjects of a topic.
func (t *Topic) NeedsLevel11() bool { return setting.SubjectsNeedLevel11(t.Settings["subjects"]) }

// HasUndecided reports whether a log has records that earlier programs would restore, although the run leaves them out.
func (t *Topic) HasUndecided() bool {
	return slices.ContainsFunc(t.Logs, func(l Log) bool { return len(l.Undecided) > 0 })
}

// NeedsLevel11 reports whether earlier versions refuse the settings of a group.
func (g *Group) NeedsLevel11() bool {
	set, _ := group.ParseSettings(g.Settings) // the server reports invalid settings
	return g.Damage != "" || set.Level11Setting() != ""
}

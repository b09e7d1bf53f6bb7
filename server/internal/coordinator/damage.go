package coordinator

import (
	"fmt"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

// A group whose metadata cannot be read is loaded as a damaged group, so that other groups are not affected. It is frozen,
// keeps its stored progress, and can be listed, backed up and deleted.

// loadSettings returns the settings of a stored group, and why it is damaged. A damaged group gets only the settings that
// decide which records its streams must keep.
func loadSettings(meta *catalog.Group) (set group.Settings, damage string) {
	stored, fault := group.ParseSettings(meta.Settings)
	damage = meta.Damage
	if damage == "" && fault != nil {
		damage = fault.What
	}
	if damage == "" {
		return stored, ""
	}
	set = group.DefaultSettings()
	isQueue := strings.Contains(meta.Name, ":") && meta.Settings["share"] != string(group.SharePartitions)
	if isQueue || stored.Share == group.ShareRecords {
		set.Share = group.ShareRecords
		set.Records.Filter = stored.Records.Filter
	}
	return set, damage
}

// checkSettings refuses the settings of a new or copied group, unless they load or are those of a damaged group.
func checkSettings(meta *catalog.Group) (group.Settings, *errcode.Error) {
	set, damage := loadSettings(meta)
	if damage == meta.Damage {
		return set, nil
	}
	return group.ParseSettings(meta.Settings)
}

// checkIntact returns the refusal of any use of a damaged group.
func (g *groupCore) checkIntact() *errcode.Error {
	if g.damage == "" {
		return nil
	}
	return errcode.New(errcode.BadSetting, fmt.Sprintf("the stored settings of group %s cannot be read: %s", g.meta.Name, g.damage),
		"note its offsets with trunkline group lag, delete it with trunkline group rm, and create it again")
}

// CheckIntact returns an error if the consumer is damaged.
func (s *StreamConsumer) CheckIntact() *errcode.Error { return s.group.checkIntact() }
